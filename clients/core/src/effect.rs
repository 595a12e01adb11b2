//! The messages between a call and its host. README.md has the contract.

use serde::{Deserialize, Serialize};

use crate::bytes::{Secret, SecretText};
use crate::certificate::Peer;
use crate::error::{Error, Obstacle};
use crate::task::Outcome;

/// Names an effect within its call.
pub type EffectId = u32;

/// What the host gives to a step.
#[derive(Clone, Debug, Deserialize)]
pub struct Input {
    /// The time of a monotonic clock with any origin.
    pub now_ms: f64,
    /// The Unix time by the device's clock. The call reads this field only in its first step.
    pub date_ms: Option<f64>,
    /// The effect that has finished; none in the first step.
    pub id: Option<EffectId>,
    /// The result of that effect.
    pub result: Option<EffectResult>,
}

/// What the host must do after a step.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Step {
    /// Effects to start, without waiting for one another.
    pub start: Vec<Started>,
    /// Effects whose results are no longer needed.
    pub cancel: Vec<EffectId>,
    /// Sentences for the app's log.
    pub warnings: Vec<String>,
    /// The call has succeeded.
    pub outcome: Option<Outcome>,
    /// The call has failed.
    pub error: Option<Error>,
}

/// An effect with the id under which its result is expected.
#[derive(Clone, Debug, Serialize)]
pub struct Started {
    /// The id.
    pub id: EffectId,
    /// The effect.
    #[serde(flatten)]
    pub effect: Effect,
}

/// One of the two vaults of a connection. Each has its own token and authority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum VaultRole {
    /// The vault that gets new keys.
    Current,
    /// The vault from which keys move.
    Previous,
}

/// Something that only the host can do.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(
    target_pointer_width = "64",
    expect(clippy::large_enum_variant, reason = "most effects are requests")
)]
pub enum Effect {
    /// Take the lock of the state without waiting, and read it. Keep the lock until the call ends.
    Load,
    /// Replace the state atomically and durably.
    Save {
        /// The new state.
        state: SecretText,
    },
    /// Remove the state durably. If the call does not hold the state's lock yet, take the lock
    /// first, without waiting.
    Remove {
        /// An empty state, to be saved instead if the storage cannot remove anything.
        state: SecretText,
    },
    /// Ask the app for the account's token.
    Token {
        /// The vault that the token is for.
        vault: VaultRole,
        /// A node has refused the first token of this call.
        renew: bool,
    },
    /// Wait.
    Sleep {
        /// The time to wait.
        ms: u64,
    },
    /// Call [`stretch`](crate::stretch) on a thread that may block.
    Stretch {
        /// The argument for `stretch`.
        input: Secret,
    },
    /// Send one request to one node.
    Send(HttpRequest),
}

/// An HTTP request. The host follows no redirect, and uses no cookies, cache or compression.
#[derive(Clone, Debug, Serialize)]
pub struct HttpRequest {
    /// The request goes to this vault, so the host must trust this vault's certificate authority.
    pub vault: VaultRole,
    /// The position of the node among that vault's endpoints.
    pub endpoint: usize,
    /// The method.
    pub method: &'static str,
    /// The whole URL.
    pub url: String,
    /// The headers, with the token.
    pub headers: Headers,
    /// JSON, if the request has a body.
    pub body: Option<SecretText>,
    /// The time limit for the whole request, up to the last byte of the answer.
    pub timeout_ms: u64,
    /// The time limit for TCP and TLS. It equals `timeout_ms`.
    pub connect_timeout_ms: u64,
    /// The host reads at most this many bytes of the answer's body.
    pub max_answer_bytes: usize,
    /// The node that must answer, for [`check_certificate`](crate::check_certificate).
    pub peer: Peer,
    /// The race that this request takes part in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub race: Option<Race>,
    /// The host only opens a connection, keeps it, and reports [`NoAnswerCause::Connected`]. A host
    /// that cannot do that sends the request.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub connect_only: bool,
}

/// Of the requests that share a race, only the first ones to connect go on with TLS. The others end
/// as [`NoAnswerCause::Outrun`].
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Race {
    /// Names the race within its call.
    pub id: u32,
    /// The number of requests that may go on with TLS.
    pub places: usize,
}

/// The headers of a request; in JSON, an object with their names.
#[derive(Clone, Debug, Serialize)]
pub struct Headers {
    /// `Bearer` and the token.
    #[serde(rename = "Authorization", skip_serializing_if = "Option::is_none")]
    pub authorization: Option<SecretText>,
    /// The type of the body.
    #[serde(rename = "Content-Type", skip_serializing_if = "Option::is_none")]
    pub content_type: Option<&'static str>,
    /// The id of the call, a dot, and a number that no other request of the call has. An attempt
    /// adds a dot and the call's remaining time, such as `29500ms`.
    #[serde(rename = "X-Request-Id")]
    pub request_id: String,
}

/// How an effect has ended.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum EffectResult {
    /// The state was saved or removed, or the sleep is over.
    Done,
    /// The host has the lock, and has read the state.
    Loaded {
        /// The stored state, or `None` if no state was ever saved.
        state: Option<SecretText>,
    },
    /// Another call has the lock of the state.
    InUse,
    /// The app has given a token.
    Token {
        /// The token, with or without `Bearer`.
        token: SecretText,
        /// The app has no other token, so a request that a node refuses is not repeated.
        #[serde(default)]
        is_fixed: bool,
    },
    /// The result of [`stretch`](crate::stretch).
    Stretched {
        /// The stretched bytes, which have the same length as the input.
        output: Secret,
    },
    /// An HTTP response with any status.
    Answer {
        /// The status code.
        status: u16,
        /// The body.
        body: SecretText,
        /// The header `Retry-After`.
        retry_after: Option<String>,
        /// The response's values of `X-Request-Id`, joined by commas. This is `None` only if the
        /// host left that header out of the request.
        request_id: Option<String>,
        /// The DER of the node's certificate, if the vault has its own authority.
        certificate: Option<Secret>,
        /// Whether the platform may have sent the request before, without the host's knowledge.
        /// If the host does not say, a refusal is believed, but its attempt stays in the state.
        may_be_repeated: Option<bool>,
    },
    /// No complete HTTP response came.
    NoAnswer {
        /// How far the request got.
        cause: NoAnswerCause,
        /// The platform's description, without secrets.
        detail: Option<String>,
        /// The host's own words for the cause and the detail together.
        description: Option<String>,
    },
    /// The storage, the app's token function or Argon2id failed.
    Failed {
        /// The cause, without secrets.
        detail: Option<String>,
        /// The host's own words for what has failed and why, in place of the core's and the detail.
        description: Option<String>,
        /// Why the storage has failed. If no reason is given, its failure counts as temporary.
        reason: Option<StorageFailure>,
    },
}

/// A failure of the storage that will not pass by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StorageFailure {
    /// The stored value can never be read again, for example because its key is lost.
    Damaged,
    /// There is no space.
    Full,
}

/// Why a request got no answer. The causes from `NotConnected` to `Connected` guarantee that no
/// byte of the request was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NoAnswerCause {
    /// The name lookup, TCP or TLS failed.
    NotConnected,
    /// Time ran out before the handshake was complete.
    ConnectTimeout,
    /// The node's certificate was refused.
    Certificate,
    /// By the device's clock, the node's certificate has expired or is not valid yet.
    CertificateDates,
    /// The proxy has refused the tunnel with status 403 or 407.
    Proxy,
    /// The system forbids the request because of the app's own settings, so no retry can succeed.
    Forbidden,
    /// Other requests of its race were faster to connect.
    Outrun,
    /// The host was asked only to open a connection, and has done so.
    Connected,
    /// Time ran out after the handshake, or the host cannot tell when.
    Timeout,
    /// The connection broke after the handshake.
    Lost,
    /// The answer is longer than allowed.
    TooLarge,
    /// The request failed, and the host cannot tell when.
    Network,
}

impl NoAnswerCause {
    pub(crate) fn sent_nothing(self) -> bool {
        use NoAnswerCause::{ConnectTimeout, NotConnected, Outrun};
        matches!(self, NotConnected | ConnectTimeout | Outrun) || self.obstacle().is_some()
    }

    pub(crate) fn obstacle(self) -> Option<Obstacle> {
        match self {
            Self::Certificate => Some(Obstacle::Certificate),
            Self::CertificateDates => Some(Obstacle::CertificateDates),
            Self::Proxy => Some(Obstacle::Proxy),
            Self::Forbidden => Some(Obstacle::AppSettings),
            _ => None,
        }
    }

    pub(crate) fn is_timeout(self) -> bool {
        matches!(self, Self::ConnectTimeout | Self::Timeout)
    }
}
