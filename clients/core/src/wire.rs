//! The messages of the client API (docs/reference/client-api.md). Unknown fields of an answer are ignored, so that
//! a newer vault can add some.

use quorumvault_protocol::dleq::PROOF_BYTES;
use quorumvault_protocol::opaque_client::{KE1_BYTES, KE2_BYTES, RECORD_BYTES, RESPONSE_BYTES};
use quorumvault_protocol::sign::SIGNATURE_BYTES;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};

use crate::bytes::{Bytes, ClusterId, Id, Secret};
use crate::error::Charged;

pub(crate) const SUITE: &str = "OPAQUE-3DH-ristretto255-SHA512";
pub(crate) const KSF: &str = "argon2id-v19-t3-m65536-p4";
/// Counters are smaller, so that every JSON decoder reads them exactly.
pub(crate) const MAX_COUNTER: u64 = 1 << 53;
const PROOF_BOX_BYTES: usize = 61;

pub(crate) type Ke1 = Bytes<KE1_BYTES>;
pub(crate) type Ke2 = Bytes<KE2_BYTES>;
pub(crate) type Signature = Bytes<SIGNATURE_BYTES>;

fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    match u64::deserialize(deserializer)? {
        count @ ..MAX_COUNTER => Ok(count),
        _ => Err(D::Error::custom("a counter is too large")),
    }
}

fn some_counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    counter(deserializer).map(Some)
}

/// `POST /v1/registrations`.
#[derive(Serialize)]
pub(crate) struct StartBody {
    pub request: Bytes<32>,
    pub proof_key: Bytes<32>,
}

/// `PUT /v1/registrations/{id}`.
#[derive(Serialize, Deserialize)]
pub(crate) struct RegistrationBody {
    pub request: Bytes<32>,
    pub proof_key: Bytes<32>,
    pub era: u64,
    pub record: Bytes<RECORD_BYTES>,
    pub proof_box: Secret,
    pub wrapped_key: Secret,
    /// That of the activation, which only an account's first registration may include.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub signature: Option<Signature>,
    /// Another node gets the signature at the same time, and proposes the commands.
    #[serde(skip_deserializing, skip_serializing_if = "std::ops::Not::not")]
    pub confirm: bool,
}

/// `POST /v1/registrations/{id}/activation`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ActivationBody {
    pub signature: Signature,
}

/// `POST /v1/attempts`.
#[derive(Serialize)]
pub(crate) struct AttemptBody {
    pub ke1: Ke1,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub verify: bool,
}

/// `POST /v1/attempts/{id}/proof`.
#[derive(Serialize)]
pub(crate) struct ProofBody {
    pub ke1: Ke1,
    pub era: u64,
    pub signature: Signature,
}

/// The position of an answer in the history of the vault. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The vault.
    pub cluster_id: ClusterId,
    /// The shard of the account's record.
    #[serde(deserialize_with = "counter")]
    pub shard: u64,
    /// The position in the log of that shard.
    #[serde(deserialize_with = "counter")]
    pub index: u64,
    /// Rises with each change of the record.
    #[serde(deserialize_with = "counter")]
    pub version: u64,
    /// Rises when the vault is restored from a backup.
    #[serde(deserialize_with = "counter")]
    pub restore_epoch: u64,
}

/// The state of an account's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RecordState {
    /// The vault keeps no key.
    None,
    /// The key can be recovered.
    Active,
    /// All guesses are used, and the grace time is running.
    Exhausted,
    /// The key was destroyed after too many wrong guesses.
    Locked,
}

/// The body of a success, with the parts that the session compares with the state.
pub(crate) trait Message: DeserializeOwned {
    fn receipt(&self) -> Option<Receipt> {
        None
    }

    fn record_id(&self) -> Option<Id> {
        None
    }
}

/// `GET /v1/vault`.
#[derive(Clone, Deserialize)]
pub(crate) struct VaultAnswer {
    pub cluster_id: ClusterId,
    pub opaque_public_key: Id,
    pub suite: String,
    pub ksf: String,
    #[serde(deserialize_with = "counter")]
    pub node: u64,
    pub nodes: Vec<NodePlace>,
    #[serde(default)]
    pub overloaded: bool,
}

#[derive(Clone, Deserialize)]
pub(crate) struct NodePlace {
    pub id: u64,
    pub seat: u64,
}

impl VaultAnswer {
    /// The data center of a node, according to this answer.
    pub fn seat_of(&self, node: u64) -> Option<u64> {
        let row = self.nodes.iter().find(|row| row.id == node)?;
        Some(row.seat)
    }
}

impl Message for VaultAnswer {}

/// `POST /v1/registrations`.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct StartAnswer {
    pub record_id: Id,
    pub registration_id: Id,
    #[serde(deserialize_with = "counter")]
    pub era: u64,
    /// The evaluated element, then the vault's public key.
    pub response: Bytes<RESPONSE_BYTES>,
    pub verified: bool,
    /// Only a client with signing keys needs it, and does not count an answer without it.
    pub share: Option<SignedShare>,
    /// The node accepts the activation's signature in the PUT of a first registration.
    #[serde(default)]
    pub can_activate: bool,
}

/// The answering seat's own share of a start, with its proof and the seat's signature.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct SignedShare {
    pub element: Id,
    pub point: Id,
    pub proof: Bytes<PROOF_BYTES>,
    pub signature: Bytes<SIGNATURE_BYTES>,
}

impl Message for StartAnswer {
    fn record_id(&self) -> Option<Id> {
        Some(self.record_id)
    }
}

/// `PUT /v1/registrations/{id}`, and its activation.
#[derive(Deserialize)]
pub(crate) struct StoredAnswer {
    pub state: RegistrationState,
    pub registration_id: Id,
    pub receipt: Receipt,
    /// Absent while the node's HSM is away.
    pub content: Option<Id>,
}

#[derive(Clone, Copy, PartialEq, PartialOrd, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RegistrationState {
    Pending,
    Active,
}

impl Message for StoredAnswer {
    fn receipt(&self) -> Option<Receipt> {
        Some(self.receipt)
    }
}

/// `POST /v1/attempts`.
#[derive(Deserialize)]
pub(crate) struct AttemptAnswer {
    pub record_id: Id,
    pub attempt_id: Id,
    pub registration_id: Id,
    #[serde(deserialize_with = "counter")]
    pub era: u64,
    pub ke2: Ke2,
    pub proof_box: Bytes<PROOF_BOX_BYTES>,
    #[serde(deserialize_with = "counter")]
    pub guesses_remaining: u64,
    pub verified: bool,
    pub receipt: Receipt,
}

impl Message for AttemptAnswer {
    fn receipt(&self) -> Option<Receipt> {
        Some(self.receipt)
    }

    fn record_id(&self) -> Option<Id> {
        Some(self.record_id)
    }
}

/// `POST /v1/attempts/{id}/proof`.
#[derive(Deserialize)]
pub(crate) struct ProofAnswer {
    pub wrapped_key: Secret,
    pub registration_id: Id,
    pub receipt: Receipt,
}

impl Message for ProofAnswer {
    fn receipt(&self) -> Option<Receipt> {
        Some(self.receipt)
    }
}

/// `GET /v1/record`.
#[derive(Clone, Copy, Deserialize)]
pub(crate) struct RecordAnswer {
    pub state: RecordState,
    #[serde(deserialize_with = "Option::deserialize")] // null, but never absent
    pub pending: Option<PendingAnswer>,
    #[serde(deserialize_with = "counter")]
    pub era: u64,
    #[serde(deserialize_with = "counter")]
    pub limit: u64,
    pub receipt: Receipt,
    pub registration_id: Option<Id>,
    pub content: Option<Id>,
    #[serde(default, deserialize_with = "some_counter")]
    pub guesses_remaining: Option<u64>,
    pub record_id: Option<Id>,
    #[cfg(not(target_family = "wasm"))]
    pub deleted: Option<DeletedKey>,
    #[cfg(not(target_family = "wasm"))]
    pub undone: Option<bool>,
}

/// A key whose deletion can still be undone.
#[cfg(not(target_family = "wasm"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedKey {
    /// The hidden registration.
    pub registration_id: Id,
    /// When it was deleted.
    pub deleted_at: Timestamp,
    /// When the vault may purge it.
    pub undo_until: Timestamp,
}

/// A time of the form `2027-01-09T15:04:05.678Z`, whose order is that of its text.
#[cfg(not(target_family = "wasm"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Timestamp([u8; 24]);

#[cfg(not(target_family = "wasm"))]
impl TryFrom<String> for Timestamp {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = text.as_bytes().try_into();
        bytes.map(Self).or(Err("a time has the wrong form"))
    }
}

#[cfg(not(target_family = "wasm"))]
impl From<Timestamp> for String {
    fn from(time: Timestamp) -> Self {
        Self::from_utf8_lossy(&time.0).into_owned()
    }
}

#[derive(Clone, Copy, Deserialize)]
pub(crate) struct PendingAnswer {
    pub registration_id: Id,
    pub content: Option<Id>,
}

impl Message for RecordAnswer {
    fn receipt(&self) -> Option<Receipt> {
        Some(self.receipt)
    }

    fn record_id(&self) -> Option<Id> {
        self.record_id
    }
}

/// `DELETE /v1/record`.
#[derive(Deserialize)]
pub(crate) struct DeletionAnswer {
    pub state: RecordState,
    pub receipt: Receipt,
}

impl Message for DeletionAnswer {
    fn receipt(&self) -> Option<Receipt> {
        Some(self.receipt)
    }
}

/// The fields of `application/problem+json` that the client uses.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Problem {
    pub code: String,
    pub detail: String,
    pub check: Option<String>,
    pub charged: Option<Charged>,
    pub overloaded: bool,
}
