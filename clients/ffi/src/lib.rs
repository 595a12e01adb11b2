//! The boundary of the client core for C, JNI and WebAssembly. README.md has the contract.
//!
//! `invoke` is the whole interface. The three forms only copy bytes to and from it, and they are
//! the only unsafe code of the clients.

mod c;
mod handles;
#[cfg(feature = "jni")]
mod jni;
mod requests;
#[cfg(target_arch = "wasm32")]
mod wasm;

use quorumvault_core::{Buffer, Error, Result};
use serde::Serialize;

/// The most bytes of a request's JSON, and of its data.
pub const MAX_REQUEST_BYTES: usize = 16 << 20;

/// The reply to a request. It is wiped when dropped.
pub struct Reply {
    /// `{"ok": …}` or `{"error": …}`.
    pub json: Buffer,
    /// A key, or a part of a file.
    pub data: Buffer,
}

/// Performs one request. Errors and panics become replies.
#[must_use]
pub fn invoke(json: &[u8], data: &[u8]) -> Reply {
    guarded(|| requests::perform(json, data))
}

fn guarded(work: impl FnOnce() -> Result<Reply>) -> Reply {
    // What the work may have left half changed is behind a lock, which the panic poisons.
    quorumvault_core::guarded(work).unwrap_or_else(|error| Reply::of(&Body::<()>::Error(error)))
}

#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Body<T> {
    Ok(T),
    Error(Error),
}

impl Reply {
    fn ok(value: impl Serialize) -> Self {
        Self::of(&Body::Ok(value))
    }

    fn data(data: Buffer) -> Self {
        Self {
            data,
            ..Self::ok(())
        }
    }

    fn with_data(value: impl Serialize, data: &[u8]) -> Self {
        Self {
            data: data.to_vec().into(),
            ..Self::ok(value)
        }
    }

    fn of(body: &Body<impl Serialize>) -> Self {
        // Nearly all replies fit, so that growing leaves no copy of a secret in freed memory.
        let mut json = Buffer::from(Vec::with_capacity(16 << 10));
        serde_json::to_writer(&mut *json, body).expect("every message has a form in JSON");
        Self {
            json,
            data: Buffer::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumvault_core::ErrorKind;

    use super::*;
    use crate::handles::Handles;

    #[test]
    fn a_panic_becomes_an_error_without_its_text_and_closes_only_its_handle() {
        let handles = Handles::new();
        let (broken, other) = (handles.open(1), handles.open(2));

        let reply = guarded(|| handles.with(broken, |_| panic!("a secret")));

        let text = str::from_utf8(&reply.json).unwrap();
        assert!(text.starts_with(r#"{"error":{"kind":"internal""#) && !text.contains("secret"));
        let again = handles.with(broken, |object| Ok(*object));
        assert_eq!(again.unwrap_err().kind, ErrorKind::InvalidArgument);
        assert_eq!(handles.with(other, |object| Ok(*object)), Ok(Some(2)));
    }

    fn error_of(json: &str, data: &[u8]) -> Option<String> {
        let reply: serde_json::Value =
            serde_json::from_slice(&invoke(json.as_bytes(), data).json).unwrap();
        reply["error"]["message"].as_str().map(Into::into)
    }

    #[test]
    fn a_closed_handle_is_refused_and_never_names_another_object() {
        let handles = Handles::new();
        let first = handles.open("first");
        handles.close(first);
        let second = handles.open("second");
        handles.close(first);

        assert!(handles.with(first, |_| Ok(())).is_err());
        assert_eq!(
            handles.with(second, |object| Ok(*object)),
            Ok(Some("second"))
        );
    }

    #[test]
    fn an_object_that_is_closed_during_its_use_is_dropped_afterwards() {
        let (handles, counted) = (Handles::new(), std::sync::Arc::new(()));
        let handle = handles.open(counted.clone());

        let during = handles.with(handle, |_| {
            handles.close(handle);
            Ok(std::sync::Arc::strong_count(&counted))
        });

        assert_eq!((during, std::sync::Arc::strong_count(&counted)), (Ok(2), 1));
    }

    #[test]
    fn a_bad_request_names_its_fault() {
        let too_long = vec![0; MAX_REQUEST_BYTES + 1];
        for (json, data, words) in [
            (r#"{"op":"feed"}"#, &[][..], "lacks `handle`"),
            (r#"{"op":"feed","handle":0}"#, &[], "the handle is closed"),
            (r#"{"op":"feed","handle":0}"#, &too_long, "smaller pieces"),
            (r#"{"op":"encrypt"}"#, b"key", "32 bytes, not 3"),
        ] {
            assert!(error_of(json, data).unwrap().contains(words), "{words}");
        }
    }
}
