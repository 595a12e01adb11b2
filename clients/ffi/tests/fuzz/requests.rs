//! Damages the requests that are not part of a call: connection files, certificates, digits,
//! encrypted files and passkeys.

use serde_json::{Value, json};

use crate::dice::Dice;
use crate::vault::text;

pub const CURRENT: &str = "00112233-4455-6677-8899-aabbccddeeff";
pub const PREVIOUS: &str = "ffeeddcc-bbaa-9988-7766-554433221100";
pub const PASSWORD: &str = "correct horse";
pub const KEY: [u8; 32] = *b"the 32 bytes of a key, in ASCII.";

/// Sends a request, and checks what holds for every reply.
pub fn ask_with(request: impl AsRef<[u8]>, data: &[u8]) -> (Value, Vec<u8>) {
    let reply = quorumvault::invoke(request.as_ref(), data);
    let body: Value = serde_json::from_slice(&reply.json).expect("a reply is JSON");
    assert_ne!(body["error"]["kind"], "internal", "the core has panicked");
    for error in [&body["error"], &body["ok"]["error"]] {
        let message = error["message"].as_str().unwrap_or_default();
        assert!(!message.contains(PASSWORD), "{message}");
        assert!(!message.contains(&text(&KEY)), "{message}");
    }
    (body, reply.data.to_vec())
}

pub fn ask(request: &Value, data: &[u8]) -> (Value, Vec<u8>) {
    ask_with(request.to_string(), data)
}

pub fn vault_file(cluster_id: &str) -> Value {
    let endpoint = |n| json!({"url": format!("https://dc{n}.example:8443"), "node": n, "seat": n});
    json!({"cluster_id": cluster_id, "endpoints": (1..=5).map(endpoint).collect::<Value>()})
}

pub fn connection(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let mut vault = vault_file(CURRENT);
    vault["ca_file"] = "ca.pem".into();
    let file = dice.one_of(&[
        vault.clone(),
        json!({"current": "a/vault.json", "retired": PREVIOUS}),
        json!({"current": vault, "previous": vault_file(PREVIOUS)}),
        json!({"ranges": [{"start": "0000", "current": vault}, {"start": "8000", "current": "a/vault.json"}]}),
    ]);
    let pem = "-----BEGIN CERTIFICATE-----";
    let source = json!({
        "text": dice.perhaps_damaged(2, file),
        "files": {"a/vault.json": dice.perhaps_damaged(2, vault), "ca.pem": pem, "a/ca.pem": pem},
        "account": dice.damage_text("alice"),
        "platform_trust": dice.rarely(2),
    });
    let request = json!({"op": "read_connection", "source": source});
    ask_with(dice.perhaps_damaged(8, request), &[]).0
}

pub fn certificate(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let mut der = include_bytes!("node.der").to_vec();
    while dice.rarely(2) {
        dice.damage_bytes(&mut der);
    }
    let peer = json!({"cluster_id": CURRENT, "node": 1, "seat": 1});
    let check = json!({"peer": peer, "certificate": text(&der)});
    let request = json!({"op": "check_certificate", "check": check});
    ask_with(dice.perhaps_damaged(8, request), &[]).0
}

pub fn digits(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let shown = ask(&json!({"op": "show_digits"}), &KEY).0;
    let mut typed = shown["ok"].as_str().unwrap().to_owned();
    while dice.rarely(2) {
        typed = dice.damage_text(&typed);
    }
    let checked = ask(&json!({"op": "check_digits", "text": typed}), &KEY).0;
    let (read, key) = ask(&json!({"op": "read_digits", "text": typed}), &[]);
    assert!(key != KEY || checked.get("ok").is_some(), "{typed:?}");
    // A search that finds nothing takes seconds.
    let positions = checked["error"]["positions"].as_array();
    if positions.is_some_and(|positions| positions.len() == 1) && key.len() == KEY.len() {
        let id = ask(&json!({"op": "key_id"}), &KEY).0["ok"].take();
        let request = json!({"op": "read_digits", "text": typed, "key_ids": [id]});
        assert_eq!(ask(&request, &[]).0, checked, "{typed:?}");
    }
    read
}

/// Only the unchanged file decrypts, and no wrong byte comes out before the error.
pub fn file(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let segments = if dice.rarely(40) {
        1 + dice.below(2)
    } else {
        0
    };
    let plaintext = vec![b'x'; (segments << 20).abs_diff(dice.below(100))];
    let (_, sealed) = transform("encrypt", &plaintext, 1 << 20);
    let mut damaged = sealed.clone();
    match dice.below(4) {
        0 => {}
        1 => damaged.truncate(dice.one_of(&[0, 40, 56, 1 << 20, sealed.len() - 1])),
        _ => dice.damage_bytes(&mut damaged),
    }
    let piece = 1 + dice.below(damaged.len()).max(damaged.len() / 50);
    let (end, opened) = transform("decrypt", &damaged, piece);
    if damaged == sealed {
        assert!(end.get("ok").is_some() && opened == plaintext);
    } else {
        assert_eq!(end["error"]["kind"], "damaged-file");
        assert!(plaintext.starts_with(&opened));
    }
    end
}

fn transform(op: &str, input: &[u8], piece: usize) -> (Value, Vec<u8>) {
    let handle = ask(&json!({"op": op}), &KEY).0["ok"]["handle"].take();
    let mut output = Vec::new();
    for piece in input.chunks(piece) {
        let (reply, bytes) = ask(&json!({"op": "feed", "handle": handle}), piece);
        if reply.get("error").is_some() {
            return (reply, output);
        }
        output.extend(bytes);
    }
    let (reply, bytes) = ask(&json!({"op": "finish", "handle": handle}), &[]);
    (reply, [output, bytes].concat())
}

/// Only the unchanged blob opens, also if it is taken for one of version 1, which has no checksum.
pub fn passkey(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let output = text(b"the 32 bytes that a passkey gave");
    let answer = json!({"credential_id": "AQID", "prf_output": output, "authenticator_data": text(&[5; 37])});
    let request = json!({"op": "add_passkey", "salt": text(&[1; 32]), "answers": [answer, answer]});
    ask_with(dice.perhaps_damaged(2, request.clone()), &KEY);
    let blob = ask(&request, &KEY).1;
    let mut damaged = blob.clone();
    if dice.rarely(2) {
        damaged[0] = 1;
    }
    while dice.rarely(2) {
        dice.damage_bytes(&mut damaged);
    }
    let request = json!({"op": "open_passkey", "prf_output": output});
    let (end, key) = ask(&request, &damaged);
    if damaged == blob {
        assert_eq!(key, KEY);
    } else {
        assert_eq!(end["error"]["kind"], "passkey");
        assert_ne!(end["error"]["reason"], "other-output");
    }
    end
}

/// Any request with any data, on a handle of any kind that may be closed.
pub fn misuse(choices: &[u8]) -> Value {
    let mut dice = Dice(choices);
    let ops = [
        "encrypt",
        "decrypt",
        "start",
        "encrypt_framing",
        "decrypt_framing",
        "step",
        "feed",
        "finish",
        "read_header",
        "next_segment",
        "close",
        "stretch",
        "key_id",
    ];
    let task =
        json!({"operation": {"type": "status"}, "connection": {"current": vault_file(CURRENT)}});
    let opening = json!({"op": dice.one_of(&ops[..5]), "task": task});
    let opened = ask(&opening, &KEY).0;
    let mut handles = vec![opened["ok"]["handle"].clone()];
    for _ in 0..dice.below(8) {
        // The handle is not damaged, because another number may belong to another test.
        let handle = dice.one_of(&handles);
        let mut request = format!(r#"{{"handle":{handle},"#).into_bytes();
        let fields = json!({
            "op": dice.one_of(&ops),
            "input": {"now_ms": 0},
            "task": task,
            "length": dice.one_of(&[0, 16, (1 << 20) - 56, (1 << 20) - 16, u64::MAX]),
            "last": dice.rarely(2),
        });
        request.extend(dice.perhaps_damaged(3, fields).bytes().skip(1));
        if dice.rarely(8) {
            request.extend(dice.bytes());
        }
        let data = if dice.rarely(2) {
            dice.bytes()
        } else {
            KEY.into()
        };
        handles.extend(ask_with(request, &data).0["ok"].get("handle").cloned());
    }
    for handle in handles {
        ask(&json!({"op": "close", "handle": handle}), &[]);
    }
    ask_with(dice.0, &[]);
    opened
}
