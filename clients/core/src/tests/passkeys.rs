//! The passkey blob, and the authenticators that are and are not relied on.

use serde_json::Value;

use super::vectors::VECTORS;
use crate::passkey::{Answer, Durability, Salt, add, begin, open, read, seal};
use crate::{Bytes, ErrorKind, PasskeyReason, Result};

const KEY: &[u8] = b"a backup key";
const SALT: Salt = Bytes(*b"the 32 bytes of a salt, in ASCII");
const OUTPUT: &[u8] = b"the 32 bytes that a passkey gave";
const OTHER: &[u8] = b"32 more bytes from that passkey.";
/// The user is present and verified, and the passkey is eligible for a backup and has one.
const SYNCED: u8 = 0x1d;

fn answer(id: &[u8], output: &[u8], flags: u8) -> Answer {
    Answer {
        credential_id: id.into(),
        prf_output: output.into(),
        authenticator_data: [&[0; 32][..], &[flags, 0, 0, 0, 1]].concat().into(),
    }
}

fn giving(outputs: &[&[u8]]) -> Vec<Answer> {
    let gives = |output: &&[u8]| answer(b"id", output, SYNCED);
    outputs.iter().map(gives).collect()
}

fn reason<T>(result: Result<T>) -> PasskeyReason {
    match result.err().map(|error| error.kind.clone()) {
        Some(ErrorKind::Passkey { reason }) => reason,
        other => panic!("{other:?}"),
    }
}

fn field(object: &Value, name: &str) -> Vec<u8> {
    hex::decode(object[name].as_str().unwrap()).unwrap()
}

#[test]
fn the_vector_is_sealed_read_and_opened() {
    let value = |name| field(&VECTORS["passkey"], name);
    let (key, id, output) = (
        value("backup_key"),
        value("credential_id"),
        value("prf_output"),
    );
    let salt = Bytes(value("salt").try_into().unwrap());
    let nonce = value("nonce").try_into().unwrap();
    assert_eq!(seal(&key, &salt, nonce, &id, &output), Ok(value("blob")));
    let login = read(&value("blob")).unwrap();
    assert_eq!((login.credential_id, login.salt), (id.into(), salt));
    assert_eq!(*open(&value("blob"), &output).unwrap(), key);
}

#[test]
fn a_blob_of_release_0_3_0_opens_only_whole() {
    let text = include_str!("../../../tests/released_0_3/passkey.json");
    let released: Value = serde_json::from_str(text).unwrap();
    let (blob, output) = (field(&released, "blob"), field(&released, "prfOutput"));
    assert_eq!(*read(&blob).unwrap().salt, field(&released, "salt"));
    assert_eq!(*open(&blob, &output).unwrap(), field(&released, "key"));
    assert_eq!(reason(open(&blob, OTHER)), PasskeyReason::Damaged);
    for length in 0..blob.len() {
        let opened = open(&blob[..length], &output);
        assert_eq!(reason(opened), PasskeyReason::Damaged);
    }
}

#[test]
fn damage_is_told_from_another_output_and_from_a_newer_version() {
    let blob = seal(KEY, &SALT, [0; 12], b"id", OUTPUT).unwrap();
    assert_eq!(reason(open(&blob, OTHER)), PasskeyReason::OtherOutput);
    assert_eq!(reason(open(&blob, &[])), PasskeyReason::Unsupported);
    for at in 0..blob.len() {
        let mut changed = blob.clone();
        changed[at] ^= 1;
        let expected = match at {
            0 => PasskeyReason::UnknownVersion,
            _ => PasskeyReason::Damaged,
        };
        assert_eq!(reason(read(&changed)), expected);
        assert_eq!(reason(read(&blob[..at])), PasskeyReason::Damaged);
    }
    let as_version_1 = [&[1], &blob[1..blob.len() - 8]].concat();
    assert_eq!(reason(open(&as_version_1, OUTPUT)), PasskeyReason::Damaged);
}

#[test]
fn a_blob_is_made_only_when_a_login_repeats_an_output() {
    for outputs in [
        &[OUTPUT, OUTPUT][..],
        &[&[], OUTPUT, OUTPUT],
        &[OTHER, OUTPUT, OUTPUT],
    ] {
        let answers = giving(outputs);
        for count in 0..answers.len() {
            assert!(add(KEY, &SALT, &answers[..count]).unwrap().is_none());
        }
        let added = add(KEY, &SALT, &answers).unwrap().unwrap();
        assert_eq!(*open(&added.blob, OUTPUT).unwrap(), KEY);
    }
}

#[test]
fn an_unreliable_passkey_is_refused_with_its_fault() {
    let twice = |answer: Answer| vec![answer.clone(), answer];
    let without_data = Answer {
        authenticator_data: Vec::new().into(),
        ..answer(b"id", OUTPUT, SYNCED)
    };
    let other_passkey = vec![answer(b"id", OUTPUT, SYNCED), answer(b"di", OUTPUT, SYNCED)];
    for (answers, words) in [
        (giving(&[OUTPUT, &[]]), "no PRF output"),
        (giving(&[&[], &[]]), "no PRF output"),
        (giving(&[&OUTPUT[1..], &OUTPUT[1..]]), "no PRF output"),
        (giving(&[&[0; 32], &[0; 32]]), "not secret"),
        (giving(&[&SALT, &SALT]), "not secret"),
        (giving(&[&[], OUTPUT, OTHER]), "changes"),
        (giving(&[OUTPUT, OTHER, OUTPUT]), "changes"),
        (other_passkey, "another passkey"),
        (twice(answer(b"id", OUTPUT, 0x19)), "verify the user"),
        (twice(without_data), "verify the user"),
        (twice(answer(b"", OUTPUT, SYNCED)), "its id"),
        (twice(answer(&[1; 1024], OUTPUT, SYNCED)), "its id"),
    ] {
        let error = add(KEY, &SALT, &answers).unwrap_err();
        assert!(error.message.contains(words), "{words}: {error}");
        assert_eq!(reason::<()>(Err(error)), PasskeyReason::Unsupported);
    }
}

#[test]
fn the_flags_of_the_login_say_whether_the_passkey_outlives_its_device() {
    for (flags, durability) in [
        (SYNCED, Durability::Synced),
        (0x0d, Durability::NotSynced),
        (0x05, Durability::DeviceBound),
        (0x15, Durability::DeviceBound),
    ] {
        let answers = [answer(b"id", OUTPUT, 0), answer(b"id", OUTPUT, flags)];
        let added = add(KEY, &SALT, &answers).unwrap().unwrap();
        assert_eq!(added.durability, durability);
    }
}

#[test]
fn a_key_has_1_to_995_bytes_and_an_id_up_to_1023() {
    let answers = vec![answer(&[1; 1023], OUTPUT, SYNCED); 2];
    for key in [&[7][..], &[7; 995]] {
        let added = add(key, &begin(key).unwrap(), &answers).unwrap().unwrap();
        assert_eq!(*open(&added.blob, OUTPUT).unwrap(), key);
    }
    for key in [&[][..], &[7; 996]] {
        assert_eq!(begin(key).unwrap_err().kind, ErrorKind::InvalidArgument);
        assert!(add(key, &SALT, &answers).is_err());
    }
}
