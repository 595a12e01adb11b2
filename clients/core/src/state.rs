//! What a client needs to continue after a kill at any moment.
//!
//! The state has all data that must be repeated byte for byte, and all data that must never go back
//! (the pins and the last receipt). It never holds a password, the proof key's seed, the export key
//! or the backup key (I11). A thief can test passwords against an open attempt, so a finished one
//! is removed when its call ends, and the others are removed when one password has turned out to be
//! right. A state with unknown fields is refused, so that none is lost.

use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::bytes::{ClusterId, Id, Secret, SecretText};
use crate::connection::{Connection, Vault};
use crate::crypto;
use crate::error::{Charged, Result, StateReason, UPDATE};
use crate::json;
use crate::wire::{Ke1, Ke2, Receipt};

const MAX_STATE_BYTES: usize = 65_536;
/// An attempt takes about 450 bytes, so the attempts at two vaults fill less than half of a state.
const MAX_EARLIER_ATTEMPTS: usize = 30;

/// The state of one account at one vault.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct State {
    format: Format,
    pub pins: Pins,
    receipt: Option<SavedReceipt>,
    pub registration: Option<OpenRegistration>,
    /// The attempt of the password that was typed last.
    pub attempt: Option<OpenAttempt>,
    /// The unfinished attempts of other passwords, the oldest first. Any may be the right one.
    #[serde(skip)]
    pub earlier_attempts: Vec<OpenAttempt>,
    /// The registration that was abandoned last. The vault may have activated it all the same.
    #[serde(skip)]
    pub abandoned: Option<Id>,
    /// Its `content`, unless a release before 0.6.0 has abandoned it.
    #[serde(skip)]
    pub abandoned_content: Option<Id>,
    pub unconfirmed: Option<Unconfirmed>,
    /// The last registration that a call with this state completed.
    pub registered: Option<Id>,
    /// The digest of the last key that a call with this state has recovered or registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered: Option<Id>,
    /// The registration of that key, if another device made it, until two data centers have shown
    /// it as this account's.
    #[serde(skip)]
    pub recovered_from: Option<Id>,
    /// The digest of the key of the last registration that was sealed and has not been finished.
    #[serde(skip)]
    pub sealed: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
    /// The state for the previous vault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<State>>,
    #[serde(rename = "move", skip_serializing_if = "Option::is_none")]
    pub moving: Option<Move>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Format(u64);

impl Default for Format {
    fn default() -> Self {
        Self(1)
    }
}

/// Values that must never change after they were first proven.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Pins {
    pub cluster_id: Option<ClusterId>,
    pub opaque_public_key: Option<Id>,
    pub record_id: Option<Id>,
}

/// The stored receipt also carries the fields that were added to the state later, because earlier
/// releases refuse unknown fields everywhere else. Only an abandoned registration can be in a state
/// without a receipt. It is then stored as an unconfirmed one without seats, with its content in
/// `recovered`. Without both, `recovered` has the digest of the open registration's key.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct SavedReceipt {
    #[serde(flatten)]
    receipt: Receipt,
    #[serde(flatten)]
    later: LaterFields,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct LaterFields {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    earlier_attempts: Vec<OpenAttempt>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abandoned: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    abandoned_content: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovered_from: Option<Id>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sealed: Option<Id>,
    /// A saved state has at most one proof for each vault.
    #[serde(skip_serializing_if = "Option::is_none")]
    proof: Option<ProofNotes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    source_era: Option<u64>,
    /// One for each attempt. An earlier release drops the list when it saves the state, so the list
    /// cannot get out of step with the attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    typings: Option<Vec<Typing>>,
}

/// The attempt of one typed password, saved before it is first sent.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OpenAttempt {
    pub ke1: Ke1,
    pub client_state: Secret,
    pub charged: Charged,
    pub opened: Option<Opened>,
    /// Releases before 0.6.0 noted a disputed era here. It is read, and never used or written.
    #[serde(default, rename = "disputed", skip_serializing)]
    pub _disputed: bool,
    #[serde(skip)]
    pub typing: Typing,
}

impl OpenAttempt {
    pub fn has_proof_or_tries(&self) -> bool {
        self.opened.is_some() || !self.typing.tries.is_empty()
    }
}

/// What an attempt keeps only until the typing of its password ends.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Typing {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tries: Vec<Try>,
    /// The Unix time of the last call of the typing that has the proof or the tries, if known.
    #[serde(skip_serializing_if = "is_default")]
    pub used_at: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// An answer that has not opened, and the data center that has used its one try for it.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Try {
    pub node: u64,
    /// A client with bare URLs may not know it.
    pub seat: Option<u64>,
    pub era: u64,
    pub remaining: u64,
    pub verified: bool,
}

/// A KE2 that opened, and the proof that was signed for it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Opened {
    pub registration_id: Id,
    pub attempt_id: Id,
    pub era: u64,
    pub ke2: Ke2,
    pub proof_body: Secret,
    #[serde(skip)]
    pub notes: ProofNotes,
}

/// What decides whether and where another proof may be signed.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProofNotes {
    /// The positions of the nodes whose answers were signed for this KE1, the latest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<u8>,
    /// Its typing has ended, so another proof may be signed (`typed_password.rs`).
    #[serde(default, rename = "was_superseded", skip_serializing_if = "is_default")]
    pub has_lapsed: bool,
}

/// The saved requests of a registration that may not be active yet.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OpenRegistration {
    pub registration_id: Id,
    pub content: Id,
    pub put_body: Secret,
    pub activation_body: Secret,
    pub seats: Vec<u64>,
    pub verified: bool,
}

/// An active registration that too few data centers confirmed; `seats` started it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Unconfirmed {
    pub registration_id: Id,
    pub seats: Vec<u64>,
}

/// The registration that was active when three data centers confirmed a restore of the vault.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Restore {
    pub registration_id: Option<Id>,
}

/// How far the key has moved from the previous vault.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Move {
    /// The registration there that this device moves or replaces.
    pub source: Option<Id>,
    /// The requests that a login has made for it; the next login repeats them.
    pub registration: Option<OpenRegistration>,
    /// The id of that registration in the current vault.
    pub copy: Option<Id>,
    /// This device has nothing left to do in the previous vault.
    pub done: bool,
    /// The era there when the user asked for the state's open registration.
    #[serde(skip)]
    pub source_era: Option<u64>,
}

impl Move {
    /// A move that has begun.
    pub fn of(source: Option<Id>, registration: Option<OpenRegistration>) -> Self {
        Self {
            source,
            copy: registration.as_ref().map(|each| each.registration_id),
            registration,
            ..Self::default()
        }
    }
}

impl State {
    pub fn decode(text: &str) -> Result<Self> {
        #[derive(Deserialize)]
        struct Version {
            format: Format,
        }
        // The decoder's message is left out, because it may name what is in the state.
        let damaged = || {
            StateReason::Damaged.error(
                "the state is damaged; remove it to start afresh (rollback detection then starts \
                 afresh, too)",
            )
        };
        if text.len() > MAX_STATE_BYTES {
            return Err(damaged().and("The stored value is too large to be a state"));
        }
        let Version { format } = json::decode(text.as_bytes()).map_err(|_| damaged())?;
        if format != Format::default() {
            return Err(StateReason::TooNew.error(format!(
                "the state has format {}, and this version knows {}: {UPDATE}",
                format.0,
                Format::default().0
            )));
        }
        let mut state: Self = json::decode(text.as_bytes()).map_err(|_| damaged())?;
        state.unpack_receipts();
        Ok(state)
    }

    pub fn encode(&self) -> Result<SecretText> {
        let mut state = self.clone();
        state.pack_receipts();
        json::encode(&state)
    }

    /// Moves the fields of [`SavedReceipt`] to where they are stored, in both vaults.
    fn pack_receipts(&mut self) {
        let notes = self.proofs_mut().last().map(|each| each.notes.clone());
        let typings: Vec<_> = self.attempts().map(|each| each.typing.clone()).collect();
        if let Some(receipt) = &mut self.receipt {
            receipt.later = LaterFields {
                earlier_attempts: take(&mut self.earlier_attempts),
                abandoned: self.abandoned,
                abandoned_content: self.abandoned_content,
                source_era: self.moving.as_ref().and_then(|each| each.source_era),
                recovered_from: self.recovered_from,
                sealed: self.sealed,
                proof: notes.filter(|notes| !is_default(notes)),
                typings: Some(typings).filter(|all| !all.iter().all(is_default)),
            };
        } else if let Some(registration_id) = self.abandoned {
            self.unconfirmed = Some(Unconfirmed {
                registration_id,
                seats: Vec::new(),
            });
            self.recovered = self.abandoned_content;
        } else if self.registration.is_some() {
            self.recovered = self.sealed;
        }
        if let Some(previous) = &mut self.previous {
            previous.pack_receipts();
        }
    }

    /// The reverse of `pack_receipts`.
    fn unpack_receipts(&mut self) {
        let without_seats = self.unconfirmed.take_if(|each| each.seats.is_empty());
        self.abandoned = without_seats.map(|each| each.registration_id);
        if let Some(receipt) = &mut self.receipt {
            let later = take(&mut receipt.later);
            self.earlier_attempts = later.earlier_attempts;
            self.abandoned = later.abandoned.or(self.abandoned);
            self.abandoned_content = later.abandoned_content;
            self.recovered_from = later.recovered_from;
            self.sealed = later.sealed;
            if let Some(moving) = &mut self.moving {
                moving.source_era = later.source_era;
            }
            for each in self.proofs_mut() {
                each.notes = later.proof.clone().unwrap_or_default();
            }
            for (each, typing) in self.attempts_mut().zip(later.typings.unwrap_or_default()) {
                each.typing = typing;
            }
        } else if self.abandoned.is_some() {
            self.abandoned_content = self.recovered.take();
        } else if self.registration.is_some() {
            self.sealed = self.recovered.take();
        }
        if let Some(previous) = &mut self.previous {
            previous.unpack_receipts();
        }
    }

    /// The newest receipt that this client has seen.
    pub fn receipt(&self) -> Option<Receipt> {
        self.receipt.as_ref().map(|saved| saved.receipt)
    }

    pub fn set_receipt(&mut self, receipt: Receipt) {
        let later = LaterFields::default();
        self.receipt = Some(SavedReceipt { receipt, later });
    }

    /// All unfinished attempts at this vault, the oldest first.
    pub fn attempts(&self) -> impl Iterator<Item = &OpenAttempt> {
        self.earlier_attempts.iter().chain(&self.attempt)
    }

    /// Makes this attempt the current one, and keeps the others. It may be a new or a saved one.
    pub fn turn_to(&mut self, attempt: OpenAttempt) {
        self.forget(&attempt);
        let earlier = &mut self.earlier_attempts;
        earlier.extend(self.attempt.take());
        earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER_ATTEMPTS));
        self.attempt = Some(attempt);
    }

    /// Drops one attempt, whether it is the current one or an earlier one.
    pub fn forget(&mut self, attempt: &OpenAttempt) {
        self.attempt.take_if(|each| each.ke1 == attempt.ke1);
        self.earlier_attempts.retain(|each| each.ke1 != attempt.ke1);
    }

    pub fn forget_attempts(&mut self) {
        (self.attempt, self.earlier_attempts) = (None, Vec::new());
    }

    fn attempts_mut(&mut self) -> impl Iterator<Item = &mut OpenAttempt> {
        self.earlier_attempts.iter_mut().chain(&mut self.attempt)
    }

    fn proofs_mut(&mut self) -> impl Iterator<Item = &mut Opened> {
        self.attempts_mut().flat_map(|each| &mut each.opened)
    }

    /// Changes or drops each attempt, in both vaults.
    pub fn retain_attempts(&mut self, keep: &dyn Fn(&mut OpenAttempt) -> bool) {
        self.attempt.take_if(|each| !keep(each));
        self.earlier_attempts.retain_mut(keep);
        if let Some(previous) = &mut self.previous {
            previous.retain_attempts(keep);
        }
    }

    /// Drops the open registration, in either vault. It may yet become active.
    pub fn abandon_registration(&mut self) {
        if let Some(dropped) = self.registration.take() {
            self.abandoned = Some(dropped.registration_id);
            self.abandoned_content = Some(dropped.content);
        } else if let Some(previous) = &mut self.previous {
            previous.abandon_registration();
        }
    }

    /// Whether this key has come from a recovery that may have heard only one node.
    pub fn is_unconfirmed_key(&self, key: &[u8]) -> bool {
        let digest = |source| crypto::key_digest(&source, key).ok();
        self.recovered.is_some() && self.recovered == self.recovered_from.and_then(digest)
    }

    /// Whether an attempt is unfinished, in either vault.
    pub fn has_open_attempt(&self) -> bool {
        let previous = self.previous.as_deref();
        self.attempts().next().is_some() || previous.is_some_and(Self::has_open_attempt)
    }

    /// Whether a registration that the user has asked for is unfinished, in either vault.
    pub fn has_open_registration(&self) -> bool {
        let previous = self.previous.as_ref();
        self.registration.is_some() || previous.is_some_and(|each| each.registration.is_some())
    }

    /// The vault that this state belongs to, if any has answered.
    fn cluster_id(&self) -> Option<ClusterId> {
        let answered = self.receipt().map(|receipt| receipt.cluster_id);
        self.pins.cluster_id.or(answered)
    }

    /// This state for a client of these vaults; the last client may have had others.
    pub fn for_vaults(mut self, connection: &Connection) -> Self {
        let previous_id = connection.previous_id();
        let has_moved = self.pins.record_id.is_some() || self.attempts().next().is_some();
        let is_back = |previous: &mut Box<Self>| {
            previous.cluster_id() == connection.current.cluster_id
                && previous_id.is_none()
                && !has_moved
        };
        if let Some(previous) = self.previous.take_if(is_back) {
            return *previous; // the new vault was only looked at
        }
        // A client of two vaults always saves its pins, so a state without any is an earlier one.
        let is_earlier = previous_id.is_some() && [None, previous_id].contains(&self.cluster_id());
        if is_earlier || connection.previous.is_none() {
            (self.previous, self.moving) = (None, None);
        }
        if !is_earlier {
            return self;
        }
        Self {
            previous: connection.previous.is_some().then(|| Box::new(self)),
            ..Self::default()
        }
    }

    /// Adds the pins of the connection.
    pub fn pin_to(&mut self, vault: &Vault) -> Result<()> {
        let pins = &mut self.pins;
        pins.opaque_public_key = pins.opaque_public_key.or(vault.opaque_public_key);
        pins.cluster_id = pins.cluster_id.or(vault.cluster_id);
        let other = if ![None, pins.cluster_id].contains(&vault.cluster_id) {
            "vault"
        } else if ![None, pins.opaque_public_key].contains(&vault.opaque_public_key) {
            "OPAQUE public key"
        } else {
            return Ok(());
        };
        Err(StateReason::OtherVault.error(format!(
            "the state belongs to another {other} than the given one; use one state for each \
             account of each vault, or name that vault as the previous one (docs/operate/new-vault.md)"
        )))
    }
}
