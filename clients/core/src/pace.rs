//! How long a call waits before it turns to another node, given how quick the vault has been.
//!
//! The times here decide when a further node is asked, and how long an optional step may take. They
//! never end a necessary request; only the caller's time limit does that (I14). Each time has a
//! minimum that suits an ordinary link, and grows if the answers are slow.

use crate::host::Millis;

/// On a link whose quickest answer takes longer than this, optional steps get more time.
const ORDINARY_ANSWER_MS: Millis = 400;
/// How long a call at first waits for a node before it also asks another one. This is enough for a
/// new connection and a commit at a round trip of 300 ms.
const PATIENCE_MS: Millis = 1_500;
/// The patience doubles only up to this value, so that a call can reach the fifth node within the
/// default time limit.
const MAX_DOUBLED_MS: Millis = 6_000;
/// The least patience with an overloaded vault, which answers an admitted call only slowly.
const OVERLOADED_PATIENCE_MS: Millis = 5_000;
/// A healthy node answers within this time. It waits up to 8 s for key shares, and the network adds
/// a delay.
const SILENCE_MS: Millis = 12_000;
/// The round trips that a request may take on a new connection. TCP, TLS and the request take one
/// each. The fourth allows for a slow transfer or a browser's preflight.
const NEW_CONNECTION_TRIPS: u64 = 4;

/// The times that one call has seen at one vault.
#[derive(Default)]
pub(crate) struct Pace {
    /// The time of the quickest answer, which is at least a round trip.
    pub quickest: Option<Millis>,
    /// The time of the slowest answer.
    slowest: Millis,
    /// A node has said that the vault is overloaded.
    pub is_overloaded: bool,
    expected: Option<Millis>,
    doubled: Millis,
}

impl Pace {
    /// Learns the round trip from a TCP handshake or an earlier call, unless it is known.
    pub fn expect(&mut self, round_trip: Millis) {
        self.expected.get_or_insert(round_trip);
    }

    /// Records how long a response has taken, whatever its status.
    pub fn note_answer(&mut self, took: Millis) {
        self.quickest = Some(self.quickest.unwrap_or(took).min(took));
        self.slowest = self.slowest.max(took);
    }

    /// Doubles the patience after a node was overdue, because the whole vault may be slow.
    pub fn note_overdue(&mut self) {
        self.doubled = MAX_DOUBLED_MS.min(2 * self.patience());
    }

    /// An upper estimate of the round trip, or zero while nothing is known.
    pub fn round_trip(&self) -> Millis {
        self.quickest.or(self.expected).unwrap_or(0)
    }

    /// The wait for a node before the same request also goes to another one.
    pub fn patience(&self) -> Millis {
        let link = match self.quickest {
            Some(_) => 2 * self.slowest,
            None => NEW_CONNECTION_TRIPS * self.expected.unwrap_or(0),
        };
        let least = if self.is_overloaded {
            OVERLOADED_PATIENCE_MS
        } else {
            PATIENCE_MS
        };
        self.doubled.max(link.clamp(least, SILENCE_MS))
    }

    /// The longest time that a healthy node needs for an answer.
    pub fn silence(&self) -> Millis {
        SILENCE_MS.max(NEW_CONNECTION_TRIPS * self.round_trip())
    }

    /// Extends a time limit that suits an ordinary link, if this link is slower.
    pub fn scaled(&self, time: Millis) -> Millis {
        time.max(time.saturating_mul(self.round_trip()) / ORDINARY_ANSWER_MS)
    }
}
