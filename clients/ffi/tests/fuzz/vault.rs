//! Gives well-formed answers, for the fuzzer to damage. It checks no request.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use opaque_ke::{
    CipherSuite, CredentialRequest, RegistrationRequest, Ristretto255, ServerLogin,
    ServerLoginParameters, ServerRegistration, ServerSetup, TripleDh,
};
use quorumvault_protocol::enc::enc;
use rand::rngs::OsRng;
use serde_json::{Value, json};
use sha2::{Digest, Sha256, Sha512};

const RECORD_ID: [u8; 32] = [7; 32];
const LIMIT: u64 = 10;

struct Suite;

impl CipherSuite for Suite {
    type OprfCs = Ristretto255;
    type KeyExchange = TripleDh<Ristretto255, Sha512>;
    type Ksf = opaque_ke::ksf::Identity;
}

pub struct Vault {
    cluster_id: &'static str,
    setup: ServerSetup<Suite>,
    era: u64,
    version: u64,
    guesses: u64,
    /// The body of a PUT, with its `registration_id` and `content`; or null.
    pending: Value,
    active: Value,
}

impl Vault {
    pub fn new(cluster_id: &'static str) -> Self {
        Self {
            cluster_id,
            setup: ServerSetup::new(&mut OsRng),
            era: 0,
            version: 0,
            guesses: LIMIT,
            pending: Value::Null,
            active: Value::Null,
        }
    }

    /// The body of a success. It has the fields of all answers, because clients ignore the others.
    pub fn answer(&mut self, node: u64, method: &str, path: &str, body: &Value) -> Option<Value> {
        let mut answer = match (method, &path.split(['/', '?']).collect::<Vec<_>>()[..]) {
            ("GET", ["vault"]) => return Some(self.description(node)),
            ("GET", _) => json!({}),
            ("POST", ["registrations"]) => self.start(body)?,
            ("PUT", [_, id]) => self.put(id, body)?,
            ("POST", [_, _, "activation"]) => self.activate(),
            ("POST", ["attempts"]) => self.attempt(body)?,
            ("POST", [_, _, "proof"]) => {
                self.begin_era();
                json!({"wrapped_key": self.active.get("wrapped_key")?})
            }
            ("DELETE", _) => {
                self.begin_era();
                self.active = Value::Null;
                json!({})
            }
            _ => return None,
        };
        for (name, value) in self.record().as_object()? {
            if !value.is_null() || name == "pending" {
                answer.as_object_mut()?.entry(name).or_insert(value.clone());
            }
        }
        Some(answer)
    }

    fn description(&self, node: u64) -> Value {
        json!({
            "cluster_id": self.cluster_id,
            "opaque_public_key": text(&self.setup.keypair().public().serialize()),
            "suite": "OPAQUE-3DH-ristretto255-SHA512",
            "ksf": "argon2id-v19-t3-m65536-p4",
            "limit": LIMIT,
            "node": node,
            "nodes": (1..=5).map(|id| json!({"id": id, "seat": id})).collect::<Value>(),
        })
    }

    fn record(&self) -> Value {
        json!({
            "state": if self.active.is_null() { "none" } else { "active" },
            "record_id": text(&RECORD_ID),
            "registration_id": self.active["registration_id"],
            "content": self.active["content"],
            "pending": self.pending["registration_id"],
            "guesses_remaining": (!self.active.is_null()).then_some(self.guesses),
            "era": self.era,
            "limit": LIMIT,
            "verified": true,
            "receipt": {
                "cluster_id": self.cluster_id,
                "shard": 0,
                "index": self.version,
                "version": self.version,
                "restore_epoch": 0,
            },
        })
    }

    fn start(&self, body: &Value) -> Option<Value> {
        let (request, proof_key) = (bytes(&body["request"])?, bytes(&body["proof_key"])?);
        let era = self.era.to_be_bytes();
        let message = RegistrationRequest::deserialize(&request).ok()?;
        let started = ServerRegistration::start(&self.setup, message, &RECORD_ID).ok()?;
        Some(json!({
            "registration_id": hash("registration-id", &[&RECORD_ID, &era, &request, &proof_key]),
            "response": text(&started.message.serialize()),
        }))
    }

    fn put(&mut self, id: &str, body: &Value) -> Option<Value> {
        let [record, proof_box, key] =
            ["record", "proof_box", "wrapped_key"].map(|name| bytes(&body[name]));
        let content = hash(
            "content",
            &[&bytes(&id.into())?, &record?, &proof_box?, &key?],
        );
        self.version += 1;
        self.pending = body.clone();
        self.pending["registration_id"] = id.into();
        self.pending["content"] = content.clone().into();
        Some(json!({"state": "pending", "registration_id": id, "content": content}))
    }

    fn activate(&mut self) -> Value {
        if !self.pending.is_null() {
            self.active = self.pending.take();
            self.begin_era();
        }
        json!({})
    }

    fn attempt(&mut self, body: &Value) -> Option<Value> {
        let ke1 = bytes(&body["ke1"])?;
        let record = ServerRegistration::deserialize(&bytes(&self.active["record"])?).ok();
        let request = CredentialRequest::deserialize(&ke1).ok()?;
        let usual = ServerLoginParameters::default();
        let login = ServerLogin::start(&mut OsRng, &self.setup, record, request, &RECORD_ID, usual);
        self.guesses = self.guesses.saturating_sub(1);
        self.version += 1;
        Some(json!({
            "attempt_id": hash("attempt-id", &[&RECORD_ID, &ke1]),
            "ke2": text(&login.ok()?.message.serialize()),
            "proof_box": self.active["proof_box"],
            "replayed": false,
        }))
    }

    fn begin_era(&mut self) {
        self.era += 1;
        self.version += 1;
        self.guesses = LIMIT;
    }
}

pub fn text(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub fn bytes(value: &Value) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(value.as_str()?).ok()
}

fn hash(label: &str, fields: &[&[u8]]) -> String {
    text(&Sha256::digest(enc(label, fields).unwrap()))
}
