//! The state is that of the Python SDK.

use serde_json::json;

use super::fake_host::vault;
use crate::state::State;
use crate::{Connection, ErrorKind, StateReason};

/// Written by the Python SDK, with every field in both vaults.
const FULL: &str = include_str!("python-state.json").trim_ascii_end();
const CURRENT: u128 = 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff;
const PREVIOUS: u128 = 7;

fn connection(current: u128, previous: Option<u128>, retired: Option<u128>) -> Connection {
    let id = |number: u128| format!("{number:032x}");
    let with_id = |number| {
        let mut vault = vault();
        vault["cluster_id"] = id(number).into();
        vault
    };
    let fields = json!({
        "current": with_id(current), "previous": previous.map(with_id), "retired": retired.map(id),
    });
    serde_json::from_value(fields).unwrap()
}

fn full() -> State {
    State::decode(FULL).unwrap()
}

#[test]
fn a_state_of_python_is_written_again_byte_for_byte() {
    assert_eq!(&*full().encode().unwrap(), FULL);
    let empty = r#"{"format":1,"pins":{"cluster_id":null,"opaque_public_key":null,"record_id":null},"receipt":null,"registration":null,"attempt":null,"unconfirmed":null,"registered":null}"#;
    assert_eq!(&*State::default().encode().unwrap(), empty);
}

#[test]
fn the_disputes_of_earlier_releases_are_read_and_not_written() {
    let disputed = FULL
        .replace(r#""shard""#, r#""attempt_disputed":true,"shard""#)
        .replace(r#""charged""#, r#""disputed":true,"charged""#);
    assert_eq!(&*State::decode(&disputed).unwrap().encode().unwrap(), FULL);
}

#[test]
fn a_state_that_cannot_be_kept_whole_is_refused() {
    let deep = r#"{"format":1,"previous":"#.repeat(2000);
    for (text, cause) in [
        ("", "damaged"),
        ("{}", "damaged"),
        (&FULL[..FULL.len() / 2], "damaged"),
        (&FULL.replace("\"registered\"", "\"unknown\""), "damaged"),
        (
            &FULL.replace("\"shard\":11", "\"shard\":9007199254740992"),
            "damaged",
        ),
        (&deep, "damaged"),
        (r#"{"format":2,"unknown":1}"#, "has format 2"),
        (&" ".repeat(65_537), "too large"),
    ] {
        let error = State::decode(text).err().unwrap();
        let reason = match cause {
            "has format 2" => StateReason::TooNew,
            _ => StateReason::Damaged,
        };
        assert_eq!(error.kind, ErrorKind::State { reason });
        assert!(error.message.contains(cause), "{error}");
    }
}

#[test]
fn a_state_follows_its_account_to_a_new_vault() {
    let old = *full().previous.unwrap();
    let moving = old
        .clone()
        .for_vaults(&connection(CURRENT, Some(PREVIOUS), None));
    assert!(moving.previous.as_deref() == Some(&old) && moving.attempt.is_none());
    assert!(moving.for_vaults(&connection(PREVIOUS, None, None)) == old);
    assert!(old.for_vaults(&connection(CURRENT, None, Some(PREVIOUS))) == State::default());
}

#[test]
fn a_state_forgets_the_previous_vault_only_with_the_connection() {
    assert!(full().for_vaults(&connection(CURRENT, Some(PREVIOUS), None)) == full());
    for retired in [None, Some(PREVIOUS)] {
        let alone = full().for_vaults(&connection(CURRENT, None, retired));
        assert!(alone.previous.is_none() && alone.moving.is_none());
        assert!(alone.attempt == full().attempt);
    }
}

#[test]
fn the_state_of_another_vault_is_refused() {
    let error = full()
        .pin_to(&connection(8, None, None).current)
        .unwrap_err();
    let reason = StateReason::OtherVault;
    assert_eq!(error.kind, ErrorKind::State { reason });
    assert!(error.message.contains("another vault"));
}
