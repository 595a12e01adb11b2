//! The client of Quorumvault without I/O, for all four SDKs.
//!
//! A host reads the [`Connection`] once, and makes a [`Call`] for each [`Task`]. It performs the
//! [`Effect`]s that [`Call::step`] asks for, until a step has an [`Outcome`] or an [`Error`]. All
//! decisions of the protocol are made here. README.md has the contract and the forms in JSON.

#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod digits;
pub mod file_encryption;
pub mod passkey;
pub mod provenance;
pub mod saved;

mod account_name;
mod bytes;
mod call;
mod certificate;
mod connection;
mod connection_file;
mod crypto;
mod device;
mod effect;
mod error;
mod flows;
mod host;
mod json;
mod key;
mod memory;
mod nodes;
mod pace;
mod password;
mod password_check;
mod phase;
mod pin_names;
mod refusal;
mod session;
mod state;
mod storage;
mod task;
#[cfg(test)]
mod tests;
mod transport;
mod weak_password;
mod wire;

pub use bytes::{Buffer, Bytes, ClusterId, Id, Secret, SecretText};
pub use call::Call;
pub use certificate::{CertificateCheck, Holder, Peer, check_certificate};
pub use connection::{Connection, Endpoint, Vault};
pub use connection_file::{ConnectionReading, ConnectionSource, read_connection};
pub use crypto::stretch;
pub use effect::{
    Effect, EffectId, EffectResult, Headers, HttpRequest, Input, NoAnswerCause, Race, Started,
    Step, StorageFailure, VaultRole,
};
pub use error::{
    Charged, Error, ErrorDetails, ErrorKind, Obstacle, PasskeyReason, Result, StateReason,
    UnavailableReason, Weakness, guarded,
};
pub use json::from_json;
pub use key::Key;
pub use memory::Memory;
pub use password::Password;
pub use task::{
    MoveStatus, Operation, Outcome, Recovered, Registered, Replace, Status, Task, Typed,
};
#[cfg(not(target_family = "wasm"))]
pub use wire::{DeletedKey, Timestamp};
pub use wire::{Receipt, RecordState};
