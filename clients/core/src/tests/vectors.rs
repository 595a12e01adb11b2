//! The core against docs/vectors.json.

use std::sync::LazyLock;

use quorumvault_protocol::opaque_client;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::bytes::{Bytes, ClusterId};
use crate::crypto::{self, PROOF_BOX, WRAPPED_KEY};
use crate::password::Password;
use crate::wire::{RegistrationBody, StartBody};
use crate::{ErrorKind, stretch};

pub static VECTORS: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../../docs/vectors.json")).unwrap());

fn unhex(text: &Value) -> Option<Vec<u8>> {
    text.as_str().map(|digits| hex::decode(digits).unwrap())
}

pub fn value(name: &str) -> Vec<u8> {
    unhex(&VECTORS["values"][name]).unwrap()
}

fn fixed<const N: usize>(name: &str) -> Bytes<N> {
    Bytes(value(name).try_into().unwrap())
}

/// The state of OPAQUE after the vector's KE1.
pub fn login_state() -> Vec<u8> {
    ["login_blind", "ke1", "client_secret", "client_nonce"]
        .map(value)
        .concat()
}

#[test]
fn each_password_has_its_two_forms() {
    let cases = VECTORS["passwords"].as_array().unwrap();
    assert!(cases.len() > 30);
    for case in cases {
        let password = Password::new(case["typed"].as_str().unwrap()).unwrap();
        let second = |nfd_guess| password.second(nfd_guess).map(|form| form.to_vec());
        let expected = unhex(&case["second_form"]);
        let without_guess = expected.clone().filter(|_| case["is_nfd_guess"] == false);
        assert_eq!(
            Some(password.first.to_vec()),
            unhex(&case["password"]),
            "{case}"
        );
        assert_eq!(
            (second(true), second(false)),
            (expected, without_guess),
            "{case}"
        );
    }
}

#[test]
fn a_password_has_1_to_4096_bytes() {
    assert!(
        Password::new(&"\u{E4}".repeat(2048))
            .unwrap()
            .second(true)
            .is_none()
    );
    for typed in [String::new(), "a".repeat(4097)] {
        assert_eq!(
            Password::new(&typed).err().unwrap().kind,
            ErrorKind::InvalidArgument
        );
    }
}

#[test]
fn a_password_that_the_profile_makes_too_long_stays_as_typed() {
    let typed = "\u{958}".repeat(1000); // NFC makes two letters of it
    assert_eq!(*Password::new(&typed).unwrap().first, *typed.as_bytes());
}

#[test]
fn the_oprf_output_is_stretched() {
    let (blind, password) = (value("registration_blind"), value("password"));
    let output = opaque_client::oprf_output(&blind, &password, &value("response")).unwrap();
    assert_eq!(output[..], value("oprf_output"));
    assert_eq!(*stretch(&*output).unwrap(), value("stretched"));
    assert_eq!(
        stretch(&[0; 63]).unwrap_err().kind,
        ErrorKind::InvalidArgument
    );
}

#[test]
fn a_saved_login_knows_its_password() {
    let has = |password: &[u8]| opaque_client::login_has_password(&login_state(), password);
    assert_eq!(
        (has(&value("password")), has(b"another")),
        (Ok(true), Ok(false))
    );
}

#[test]
fn a_registration_has_its_id_content_and_message() {
    let (request, proof_key, era) = (fixed("request"), fixed("proof_key"), 4);
    let id = fixed("registration_id");
    let start = StartBody { request, proof_key };
    assert_eq!(
        crypto::registration_id(&fixed("record_id"), era, &start),
        Ok(id)
    );
    let body = RegistrationBody {
        request,
        proof_key,
        era,
        record: fixed("record"),
        proof_box: value("proof_box").into(),
        wrapped_key: value("wrapped_key").into(),
        signature: None,
        confirm: false,
    };
    assert_eq!(crypto::content(&id, &body), Ok(fixed("content")));
    let message = crypto::activation_message(ClusterId(fixed("cluster_id").0), &id);
    assert_eq!(message, Ok(value("activation_message")));
}

#[test]
fn a_box_opens_only_whole_as_its_kind_and_for_its_registration() {
    let (key, id) = (
        Zeroizing::new(fixed("export_key").0),
        fixed("registration_id"),
    );
    let sealed = value("wrapped_key");
    assert_eq!(
        *WRAPPED_KEY.open(&key, &id, &sealed).unwrap(),
        value("backup_key")
    );
    assert_eq!(PROOF_BOX.open(&key, &id, &sealed), None);
    assert_eq!(WRAPPED_KEY.open(&key, &fixed("record_id"), &sealed), None);
    for length in 0..sealed.len() {
        assert_eq!(WRAPPED_KEY.open(&key, &id, &sealed[..length]), None);
    }
    let again = WRAPPED_KEY.seal(&key, &id, b"key").unwrap();
    assert_eq!(*WRAPPED_KEY.open(&key, &id, &again).unwrap(), *b"key");
}
