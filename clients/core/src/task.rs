//! What an app can ask for, and what it gets.

use serde::{Deserialize, Serialize};

use crate::bytes::{Id, Secret, SecretText};
use crate::connection::Connection;
#[cfg(not(target_family = "wasm"))]
use crate::wire::{DeletedKey, Timestamp};
use crate::wire::{Receipt, RecordState};

/// One call.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// The vaults of the account. Removing the state and the password checks need none.
    pub connection: Option<Connection>,
    /// The time for the whole call with its retries; 30 s by default.
    pub timeout_ms: Option<f64>,
    /// The part of that time which the call has spent waiting for its turn.
    #[serde(default)]
    pub waited_ms: u64,
    /// The host keeps the state only in memory. Interrupted attempts then stay in the call's
    /// [`Memory`](crate::Memory), where other clients of the process find them.
    #[serde(default)]
    pub volatile: bool,
    /// What to do.
    pub operation: Operation,
}

/// A password as the app has it.
#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "a password must be text")]
pub enum Typed {
    /// Text as it was typed.
    Text(SecretText),
    /// Bytes that are sent as they are.
    Verbatim {
        /// The bytes.
        bytes: Secret,
    },
}

/// What a call does.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Operation {
    /// Keeps a backup key under a password.
    Register {
        /// The password.
        password: Typed,
        /// 1 to 995 bytes; by default 32 random ones.
        backup_key: Option<Secret>,
        /// Which active key may be destroyed.
        #[serde(default)]
        replace: Replace,
        /// Accept a weak password, for example to store a key again under the one that it had.
        #[serde(default)]
        allow_weak_password: bool,
    },
    /// Returns the backup key. A wrong password costs a guess; the right one gives all back.
    Recover {
        /// The password.
        password: Typed,
    },
    /// Keeps the same key under a new password. Exactly one of the two works at any moment.
    ChangePassword {
        /// The present password; a wrong one costs a guess.
        password: Typed,
        /// The password from now on.
        new_password: Typed,
        /// Accept a new password that is weak.
        #[serde(default)]
        allow_weak_password: bool,
    },
    /// Finishes an interrupted registration.
    ResumeRegistration,
    /// Forgets an interrupted registration.
    AbandonRegistration,
    /// Reads the state of the key and the number of guesses left; costs no guess.
    Status,
    /// Reads the status at two data centers, for a decision to delete or replace a key.
    #[cfg(not(target_family = "wasm"))]
    ConfirmedStatus {
        /// The call fails without the second data center. Otherwise it only warns.
        required: bool,
        /// An earlier call has just waited for it in vain, so this one does not wait if it sees
        /// the device's own registration.
        was_missed: bool,
    },
    /// Deletes the account's key. The tenant's backend can undo that for a week.
    Delete {
        /// The registration that must be active; by default any. For a final deletion it may also
        /// be deleted already.
        only: Option<Id>,
        /// Nobody can undo it, and it also erases a key that was deleted earlier.
        #[serde(default, rename = "final")]
        is_final: bool,
    },
    /// Brings a deleted key back if that is possible, and returns the status afterwards.
    #[cfg(not(target_family = "wasm"))]
    Undo {
        /// A key that was deleted before this time stays hidden.
        since: Option<Timestamp>,
    },
    /// Removes the state from this device. The key stays in the vault.
    RemoveState {
        /// Also if an attempt or a registration is unfinished, or the state cannot be read now.
        #[serde(default)]
        force: bool,
    },
    /// Makes a value with which the device can test this password later, without the vault.
    MakePasswordCheck {
        /// A password that the vault has just accepted.
        password: Typed,
        /// The key that it protects.
        backup_key: Secret,
    },
    /// Tests a password on the device; costs no guess.
    CheckPassword {
        /// The password to test.
        password: Typed,
        /// The key with which the check was made.
        backup_key: Secret,
        /// The result of [`Operation::MakePasswordCheck`].
        check: Secret,
    },
}

/// Which active key a registration may destroy, and with it the backups under that key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Replace {
    /// None, even if another device registers at the same time.
    #[default]
    Nothing,
    /// Only one that the state knows to hold the very key that is being stored.
    Same,
    /// One that was registered with this state, or the same key as was recovered with it.
    Own,
    /// Any key.
    Any,
}

/// The result of a call that succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum Outcome {
    /// The registration is active.
    Registered(Registered),
    /// The password was right.
    Recovered(Recovered),
    /// The state has no interrupted registration.
    NothingToResume,
    /// The state has no interrupted registration any more.
    Abandoned {
        /// Whether it had one.
        existed: bool,
    },
    /// The record of the account.
    Status(Status),
    /// The result of [`Operation::ConfirmedStatus`].
    #[cfg(not(target_family = "wasm"))]
    ConfirmedStatus {
        /// The record of the account.
        status: Status,
        /// This call or an earlier one has missed the second data center.
        was_missed: bool,
    },
    /// The vault keeps no key for the account any more.
    Deleted,
    /// The device keeps no state for the account any more.
    StateRemoved,
    /// The value for [`Operation::CheckPassword`].
    PasswordCheck {
        /// Keep it beside the backup key.
        check: Secret,
    },
    /// The result of [`Operation::CheckPassword`].
    PasswordChecked {
        /// Whether the check was made with this password and this key.
        matches: bool,
    },
}

/// An active registration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Registered {
    /// Its id.
    pub registration_id: Id,
    /// The key that the vault keeps now. A resumed registration has none: recover it.
    pub backup_key: Option<Secret>,
    /// Three data centers keep exactly what this client sealed, and four took part in the start.
    pub confirmed: bool,
    /// Why it is not confirmed, one sentence each. Recover once to confirm it.
    pub doubts: Vec<String>,
}

/// A key that the vault has released.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Recovered {
    /// The key.
    pub backup_key: Secret,
    /// The registration that keeps it.
    pub registration_id: Id,
}

/// What the vault keeps for the account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Status {
    /// The state of the key.
    pub state: RecordState,
    /// The active registration.
    pub registration_id: Option<Id>,
    /// A registration that was never activated.
    pub pending: Option<Id>,
    /// Rises with each activation, proof and deletion.
    pub era: u64,
    /// 0 when exhausted or locked; none when there is nothing to guess.
    pub guesses_remaining: Option<u64>,
    /// The number of guesses between two proofs.
    pub limit: u64,
    /// The position of this answer in the history of the vault.
    pub receipt: Receipt,
    /// The active registration is the last one that was made with this state.
    pub mine: bool,
    /// The vault was restored from a backup, and nothing was registered since this client noticed.
    pub restored: bool,
    /// What is left of the move from a previous vault. Recovering the key does it.
    #[serde(rename = "move")]
    pub moving: Option<MoveStatus>,
    /// The previous vault's registration, if this device has made the active one from it.
    pub moved_from: Option<Id>,
    /// The state has an interrupted registration, which must be resumed or abandoned.
    pub unfinished_registration: bool,
    /// The registration that was abandoned last has taken effect all the same.
    pub abandoned_is_active: bool,
    /// The id by which an operator finds the account in the audit trail.
    #[cfg(not(target_family = "wasm"))]
    pub record_id: Option<Id>,
    /// The hidden key, if the token may undo its deletion.
    #[cfg(not(target_family = "wasm"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<DeletedKey>,
    /// Whether an undo has brought the active key back; none unless the token may undo.
    #[cfg(not(target_family = "wasm"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone: Option<bool>,
}

/// How far a key has moved from the previous vault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStatus {
    /// The key is still there, and the status describes that record.
    Due,
    /// A copy may be left there.
    Unfinished,
    /// Another device has moved the account.
    Elsewhere,
}
