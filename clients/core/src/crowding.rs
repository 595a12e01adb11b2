//! What a call does differently when the vault says that it is overloaded (I14).
//!
//! Such a vault lets new calls wait, uncharged, and serves first the calls that it has admitted. So
//! a call that is *waiting* must cost it little: it asks one node at a time, takes the refusal of
//! two data centers as final, and begins nothing that it has no time to finish. A call that is
//! *admitted* may have spent a guess, so it insists until its deadline.

use crate::host::Millis;
use crate::nodes::Source;
use crate::pace::Pace;
use crate::transport::{Request, Stage};

/// The patience of a waiting call. Nodes refuse in 10 s.
const QUEUE_MS: Millis = 12_000;
/// The largest part of the time limit that this patience takes.
const QUEUE_PERCENT: u64 = 40;
/// An attempt or a start is sent only with this much time left, or half of the time limit.
const FINISH_MS: Millis = 15_000;
/// The requests of an admitted call are slow, but will be answered.
const ADMITTED_PATIENCE_MS: Millis = 5_000;

/// Where one call stands with an overloaded vault.
#[derive(Default)]
pub(crate) struct Crowding {
    endpoint_count: usize,
    /// The time limit of the call.
    limit: Millis,
    /// An answer in this call has said `overloaded`.
    pub is_crowded: bool,
    /// The vault has begun the call's work, or may have.
    pub is_admitted: bool,
    /// An earlier call's attempt may be counted, and no node has responded to it in this call. It
    /// may be the only way to the key, so it is sent in any case (I13).
    pub owes_attempt: bool,
    /// The nodes that have refused the call as overloaded.
    pub refused: Vec<Source>,
    /// When the waiting call first asked each endpoint for the record.
    first_reads: Vec<Option<Millis>>,
}

impl Crowding {
    pub fn new(endpoint_count: usize, limit: Millis) -> Self {
        Self {
            endpoint_count,
            limit,
            first_reads: vec![None; endpoint_count],
            ..Self::default()
        }
    }

    /// Whether the call stands in the queue of an overloaded vault.
    pub fn is_waiting(&self) -> bool {
        self.is_crowded && !self.is_admitted
    }

    /// Whether a further copy of the request may be sent.
    pub fn allows(&self, request: &Request, time_left: Millis) -> bool {
        if !self.is_waiting() || self.owes_attempt {
            return true;
        }
        let refused = &self.refused;
        let by_two_seats = refused.iter().any(|each| each.seat != refused[0].seat);
        let has_refused = |endpoint| refused.iter().any(|each| each.endpoint == endpoint);
        if by_two_seats || (0..self.endpoint_count).all(has_refused) {
            return false;
        }
        request.stage != Stage::Begins || time_left >= FINISH_MS.min(self.limit / 2)
    }

    /// Remembers when the call began to stand in this node's queue.
    pub fn note_sent(&mut self, request: &Request, endpoint: usize, now: Millis) {
        if self.is_waiting() && request.needs_token && request.stage == Stage::Other {
            self.first_reads[endpoint].get_or_insert(now);
        }
    }

    /// A read and the attempt share one patience, or one node could use up the time to begin.
    pub fn patient_since(&self, request: &Request, endpoint: usize, sent_at: Millis) -> Millis {
        self.first_reads[endpoint]
            .filter(|_| self.is_waiting() && request.stage == Stage::Begins)
            .unwrap_or(sent_at)
    }

    /// The wait for a node before the same request also goes to another one.
    pub fn patience(&self, request: &Request, pace: &Pace, left: Millis) -> Millis {
        if !self.is_crowded {
            pace.patience()
        } else if self.is_waiting() && request.needs_token {
            QUEUE_MS.min(self.limit * QUEUE_PERCENT / 100)
        } else if request.races {
            // It needs a new connection, which an overloaded node may leave silent.
            pace.connection()
        } else {
            ADMITTED_PATIENCE_MS.max(pace.patience().min(left / 2))
        }
    }
}
