//! No request, answer, state or file can panic the core, or make a call wait for ever.
//!
//! `QUORUMVAULT_FUZZ_EXAMPLES` multiplies the runs, and takes new seeds. Each target is a function
//! of a string of bytes, so that a coverage-guided fuzzer can call it too.

mod calls;
mod dice;
mod requests;
mod vault;

use std::panic::catch_unwind;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

const USUAL_EXAMPLES: u64 = 20;

fn fuzz<T>(target: fn(&[u8]) -> T, runs_per_example: u64) {
    let (examples, first) = match std::env::var("QUORUMVAULT_FUZZ_EXAMPLES") {
        Ok(text) => (text.parse().unwrap(), rand::random::<u32>().into()),
        Err(_) => (USUAL_EXAMPLES, 0),
    };
    for seed in first..first + examples * runs_per_example {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut choices = vec![0; 4000];
        let density = rng.gen_range(0.05..1.0);
        choices.fill_with(|| {
            if rng.gen_bool(density) {
                rng.r#gen()
            } else {
                0
            }
        });
        assert!(catch_unwind(|| target(&choices)).is_ok(), "seed {seed}");
    }
}

#[test]
fn every_target_succeeds_without_damage() {
    let ends = calls::run(&[]);
    let key = vault::text(&requests::KEY);
    assert!(
        ends.iter().all(|end| end["outcome"]["backup_key"] == key),
        "{ends:#?}"
    );
    assert_eq!(requests::connection(&[])["ok"]["type"], "ready");
    for target in [
        requests::certificate,
        requests::digits,
        requests::file,
        requests::passkey,
        requests::misuse,
    ] {
        assert!(target(&[]).get("ok").is_some(), "{}", target(&[]));
    }
}

#[test]
fn tasks_states_answers_and_messages_of_the_host() {
    fuzz(calls::run, 5);
}

#[test]
fn connection_files() {
    fuzz(requests::connection, 100);
}

#[test]
fn certificates() {
    fuzz(requests::certificate, 100);
}

#[test]
fn typed_digits() {
    fuzz(requests::digits, 50);
}

#[test]
fn encrypted_files() {
    fuzz(requests::file, 30);
}

#[test]
fn passkey_answers_and_blobs() {
    fuzz(requests::passkey, 50);
}

#[test]
fn requests_in_any_order() {
    fuzz(requests::misuse, 50);
}
