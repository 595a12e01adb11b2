//! No other test of this crate may call `guarded`, because it keeps the hook that it finds first.

use std::panic::{catch_unwind, set_hook, take_hook};
use std::sync::Mutex;

use crate::{ErrorKind, Result, guarded};

static SHOWN: Mutex<Vec<String>> = Mutex::new(Vec::new());

#[test]
fn only_the_panics_of_guarded_work_are_hidden() {
    let print = take_hook();
    set_hook(Box::new(move |panic| {
        SHOWN.lock().unwrap().push(panic.to_string());
        print(panic);
    }));

    let result: Result<()> = guarded(|| {
        guarded(|| Ok(()))?;
        let _ = std::thread::spawn(|| panic!("in another thread")).join();
        panic!("a secret")
    });
    let _ = catch_unwind(|| panic!("afterwards"));

    assert_eq!(result.unwrap_err().kind, ErrorKind::Internal);
    let shown = SHOWN.lock().unwrap().concat();
    let is_shown = ["a secret", "in another thread", "afterwards"].map(|text| shown.contains(text));
    assert_eq!(is_shown, [false, true, true]);
}
