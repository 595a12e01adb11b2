//! The errors of a call: one kind for each thing that an app can do about them.
//!
//! `charged` tells whether the call counted a guess (I12). No message has a password, a key, a
//! token or an account name in it (I11).

use std::cell::Cell;
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

use quorumvault_protocol::group::Malformed;
use quorumvault_protocol::opaque_client::ClientError;
use serde::{Deserialize, Serialize};

use crate::bytes::Id;

/// The next step if this client is too old. It suits an app as well as a script.
pub(crate) const UPDATE: &str = "update quorumvault or the app that contains it";

/// The result of everything in this crate that can fail.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Whether a guess was counted. Over several requests of one attempt, the greatest value holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Charged {
    /// No guess was counted.
    No,
    /// A request may have reached a node, and no answer came.
    Unknown,
    /// A guess was counted.
    Yes,
}

/// Why the vault could not answer, from the least to the most informative cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum UnavailableReason {
    /// The call's time ran out.
    Timeout,
    /// Connections failed, or a server failed without naming a cause.
    Unreachable,
    /// A node has too many requests.
    Busy,
    /// A node is shutting down.
    Draining,
    /// A node cannot fetch the key that signed the token.
    IssuerUnavailable,
    /// A node has no room for more attempts.
    LedgerFull,
    /// A node cannot reach its HSM.
    HsmUnavailable,
    /// Too few data centers are up.
    NoQuorum,
}

impl fmt::Display for UnavailableReason {
    /// Writes the name that the reason has in JSON.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// What keeps the device from a node, if waiting is unlikely to remove it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// The network intercepts TLS, or the app needs an update.
    Certificate,
    /// The device's clock is wrong, or the certificate has expired.
    CertificateDates,
    /// The proxy refuses.
    Proxy,
    /// The app's own settings forbid the request. Apps see this as `certificate`, because the
    /// released SDKs have a fixed list of obstacles, and that one also asks for an update of the app.
    #[serde(rename = "certificate")]
    AppSettings,
}

impl Obstacle {
    pub(crate) fn remedy(self) -> &'static str {
        match self {
            Self::Certificate => {
                "Sign in to this network or use another; if that does not help, update the app"
            }
            Self::CertificateDates => {
                "Check this device's clock; if it is right, tell the vault's operator"
            }
            Self::Proxy => "Check the proxy's settings",
            Self::AppSettings => "The app needs an update that corrects its settings",
        }
    }
}

/// Why the state cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateReason {
    /// The stored value can never be read again. Remove the state.
    Damaged,
    /// A later release wrote it. Update the app.
    TooNew,
    /// It belongs to another vault than the connection.
    OtherVault,
    /// Another call has its lock.
    InUse,
    /// The storage has no space.
    Full,
    /// The storage failed or did not answer, for example because the key store is locked.
    Inaccessible,
}

impl StateReason {
    /// An error about the state, with this reason.
    pub(crate) fn error(self, message: impl Into<String>) -> Error {
        ErrorKind::State { reason: self }.error(message)
    }
}

/// Why a passkey was not added, or gave no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PasskeyReason {
    /// The passkey gives no PRF output here, or one that cannot be relied on.
    Unsupported,
    /// The blob is intact, but was made with another output.
    OtherOutput,
    /// The blob was changed or truncated.
    Damaged,
    /// A later release made the blob. Update the app.
    UnknownVersion,
}

impl PasskeyReason {
    /// An error about a passkey. Its message ends with the step that always remains.
    pub(crate) fn error(self, message: &str) -> Error {
        let message = format!("{message}, or use the password or the 64 digits");
        ErrorKind::Passkey { reason: self }.error(message)
    }
}

/// Why a new password is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Weakness {
    /// It has fewer than four characters.
    TooShort,
    /// It only repeats one character.
    Repeated,
    /// It is among the passwords that a thief tries first.
    Common,
}

/// What went wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ErrorKind {
    /// The password is wrong, or probably wrong if that is not verified.
    WrongPassword {
        /// The guesses that are left before the key is destroyed.
        remaining: u64,
        /// False if so few data centers have answered that a faulty node looks like a wrong password.
        verified: bool,
        /// The guesses that this password cost: 2 if its other Unicode form was tried too.
        counted: u8,
    },
    /// All guesses are used. Unless one proves right in the grace time, the key is destroyed.
    Exhausted,
    /// The key was destroyed after too many wrong guesses.
    Locked,
    /// The vault keeps no key for this account.
    NotRegistered,
    /// The account has changed, or the vault has refused the proof. Ask the user to type the
    /// password again, and never repeat the call unasked.
    Superseded,
    /// The record changed during the call. The call itself has changed nothing.
    Conflict,
    /// The vault keeps a key that this call may not replace.
    AlreadyRegistered {
        /// The registration of that key.
        registration_id: Id,
    },
    /// The state has an interrupted registration: resume or abandon it first. An interrupted
    /// attempt also prevents the removal of the state.
    Unfinished,
    /// No guess was made, because few remain, and the call has a short time limit and a volatile
    /// state.
    LastGuesses,
    /// The token is malformed, expired, for another vault, or lacks the scope.
    Denied,
    /// The user must sign in again; a refreshed token of the same sign-in is refused too.
    SignInRequired,
    /// The vault does not understand this client, or the connection has too few data centers.
    Refused,
    /// The vault could not answer in time; the call may be repeated.
    Unavailable {
        /// The most informative of the causes.
        reason: UnavailableReason,
        /// How long the vault asked to wait.
        retry_after_ms: Option<u64>,
    },
    /// The vault shows an older state than this client has seen before.
    RollbackDetected,
    /// An answer contradicts what the client computed, pinned or got from another node.
    Tampered,
    /// The state cannot be read, written or used.
    State {
        /// The cause, which decides what the app can do.
        reason: StateReason,
    },
    /// The device cannot run Argon2id, because it lacks the memory or the worker.
    Device,
    /// The connection file, or a file that it names, is malformed.
    ConnectionFile,
    /// The text does not have the 64 digits of the key.
    MistypedDigits {
        /// Where the wrong digits are, counted from 1; empty if that is unknown.
        positions: Vec<usize>,
    },
    /// An encrypted file was changed or truncated, or the key or the associated data is another.
    DamagedFile,
    /// A passkey was not added, or gave no key.
    Passkey {
        /// The cause, which decides what the app can do.
        reason: PasskeyReason,
    },
    /// The new password is too easy to guess; nothing was sent.
    WeakPassword {
        /// What is wrong with it.
        reason: Weakness,
    },
    /// An argument cannot be used; nothing was sent.
    InvalidArgument,
    /// The app's token function failed.
    TokenFailed,
    /// The host broke its contract with the core, or the device has no randomness.
    Internal,
}

impl ErrorKind {
    /// An error of this kind that counted no guess.
    pub fn error(self, message: impl Into<String>) -> Error {
        Error(Box::new(ErrorDetails {
            kind: self,
            message: message.into(),
            charged: Charged::No,
            request_id: None,
            node: None,
            other_account: false,
            obstacle: None,
            earlier_guess: false,
            check: None,
            from_host: false,
            advice: None,
        }))
    }
}

/// A failed call. It has the fields of [`ErrorDetails`], in a box that keeps the code small.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Error(Box<ErrorDetails>);

impl Deref for Error {
    type Target = ErrorDetails;

    fn deref(&self) -> &ErrorDetails {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut ErrorDetails {
        &mut self.0
    }
}

/// What is known about a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ErrorDetails {
    /// What went wrong.
    #[serde(flatten)]
    pub kind: ErrorKind,
    /// The cause and the next step, in English. A host neither edits nor parses it.
    pub message: String,
    /// Whether this call counted a guess.
    pub charged: Charged,
    /// The id of the call. The `X-Request-Id` of its requests in the nodes' logs begins with it.
    pub request_id: Option<String>,
    /// The node that refused, or else the last one that answered.
    pub node: Option<u64>,
    /// With [`ErrorKind::Tampered`]: two data centers show that the state belongs to another
    /// account than the token, so no node is to blame.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub other_account: bool,
    /// With [`ErrorKind::Unavailable`]: what keeps the device from most nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    /// No guess remains, but this device has an unfinished one that may still return the key.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub earlier_guess: bool,
    /// The check for which a node says that it has refused the token, such as `exp`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// The cause is an effect that the host has reported as failed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_host: bool,
    /// The sentences of the message that follow the cause. A host that throws the exception of a
    /// failed effect can attach them to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl Error {
    /// Adds a sentence to the message.
    pub(crate) fn and(mut self, sentence: &str) -> Self {
        self.message = format!("{}. {sentence}", self.message);
        self.advice = Some(match &self.advice {
            Some(earlier) => format!("{earlier}. {sentence}"),
            None => sentence.into(),
        });
        self
    }

    /// Whether another device was faster, so that the same requests can never succeed.
    pub(crate) fn is_lost_race(&self) -> bool {
        matches!(self.kind, ErrorKind::Conflict | ErrorKind::Superseded)
    }

    /// Whether the same requests may succeed later, or with another token.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::Unavailable { .. }
                | ErrorKind::Denied
                | ErrorKind::SignInRequired
                | ErrorKind::TokenFailed
        )
    }
}

impl From<Malformed> for Error {
    /// For values that this crate has made or checked itself.
    fn from(error: Malformed) -> Self {
        ErrorKind::Internal.error(error.to_string())
    }
}

impl From<ClientError> for Error {
    /// For values that this crate has made or checked itself.
    fn from(error: ClientError) -> Self {
        ErrorKind::Internal.error(error.to_string())
    }
}

thread_local! {
    static IS_GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Keeps the panics of guarded work from stderr (I11). All others are printed as before, because
/// the same library may also run the engines of a node.
fn hide_guarded_panics() {
    let print = take_hook();
    set_hook(Box::new(move |panic| {
        if !IS_GUARDED.get() {
            print(panic);
        }
    }));
}

/// Runs work for a host, and turns a panic into an error without printing it. The host must not
/// use again what the work may have left half changed.
///
/// # Errors
///
/// Those of the work, or [`ErrorKind::Internal`] without the panic's text, which may quote a secret.
pub fn guarded<T>(work: impl FnOnce() -> Result<T>) -> Result<T> {
    let bug = "the library has a bug: please report how to repeat this error";
    // WebAssembly has no stderr, and its module must stay small.
    if !cfg!(target_family = "wasm") {
        static HOOK: Once = Once::new();
        HOOK.call_once(hide_guarded_panics);
    }
    let was_guarded = IS_GUARDED.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_GUARDED.set(was_guarded);
    result.unwrap_or_else(|_| Err(ErrorKind::Internal.error(bug)))
}

/// Shortens a text from outside, and replaces what could break or reorder a line of a log.
pub(crate) fn excerpt(text: &str) -> String {
    const MAX_CHARS: usize = 300;
    let printable = |letter: char| match letter {
        '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}' => '?',
        _ if letter.is_control() => '?',
        _ => letter,
    };
    text.chars().take(MAX_CHARS).map(printable).collect()
}
