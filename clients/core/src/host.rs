//! The host as the flows see it. A flow starts effects and awaits their results; [`Call`] hands
//! both across the boundary. No runtime is needed, because a call is polled after each result.
//!
//! [`Call`]: crate::Call

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use crate::crypto;
use crate::effect::{Effect, EffectId, EffectResult, Started, Step};
use crate::error::{Error, ErrorKind, Result, UnavailableReason, excerpt};

/// Milliseconds since the first step of the call, or a span of them.
pub(crate) type Millis = u64;

/// A timer that is this late shows that the process has not been running.
pub(crate) const SUSPENDED_MS: Millis = 1_000;

/// What a call and its flow share.
#[derive(Default)]
pub(crate) struct Mailbox {
    pub now: Millis,
    pub deadline: Millis,
    /// The host's clock at the first step.
    pub began_ms: Option<f64>,
    /// The Unix time at the start of the call, by the device's clock.
    pub date_ms: Option<u64>,
    /// What the host has not been told yet.
    pub step: Step,
    /// The effects whose results have not come.
    pub open: Vec<EffectId>,
    /// The results that the flow has not taken, in the order in which they came.
    pub finished: Vec<Finished>,
    /// An operation of the storage has not ended in time, and may still be running.
    pub storage_hangs: bool,
    last_id: EffectId,
}

impl Mailbox {
    /// Keeps a result for the flow.
    pub fn finish(&mut self, id: EffectId, result: EffectResult) {
        let at = self.now;
        self.finished.push(Finished { id, at, result });
    }

    fn start(&mut self, id: EffectId, effect: Effect) {
        self.open.push(id);
        self.step.start.push(Started { id, effect });
    }

    /// Takes the earliest result of these effects.
    pub fn take(&mut self, ids: &[EffectId]) -> Option<Finished> {
        let position = self
            .finished
            .iter()
            .position(|each| ids.contains(&each.id))?;
        Some(self.finished.remove(position))
    }
}

/// The result of an effect, and when it came.
pub(crate) struct Finished {
    pub id: EffectId,
    pub at: Millis,
    pub result: EffectResult,
}

/// The flow's end of the mailbox.
#[derive(Clone, Default)]
pub(crate) struct Host(Arc<Mutex<Mailbox>>);

impl Host {
    pub fn mailbox(&self) -> MutexGuard<'_, Mailbox> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn now(&self) -> Millis {
        self.mailbox().now
    }

    /// The time on the host's clock, which later calls share, for a time of this call.
    pub fn on_clock(&self, time: Millis) -> f64 {
        self.mailbox().began_ms.unwrap_or(0.0) + time as f64
    }

    /// The Unix time at the start of the call, or 0 if the host does not tell it.
    pub fn date_s(&self) -> u64 {
        self.mailbox().date_ms.unwrap_or(0) / 1000
    }

    pub fn time_left(&self) -> Millis {
        let mailbox = self.mailbox();
        mailbox.deadline.saturating_sub(mailbox.now)
    }

    /// Brings the deadline forward for as long as the result is kept.
    pub fn limit(&self, time: Millis) -> Limit {
        let mut mailbox = self.mailbox();
        let deadline = mailbox.deadline;
        mailbox.deadline = deadline.min(mailbox.now + time);
        Limit {
            host: self.clone(),
            deadline,
        }
    }

    pub fn warn(&self, warning: impl Into<String>) {
        self.mailbox().step.warnings.push(warning.into());
    }

    /// A number that no effect or race of this call has had.
    pub fn new_id(&self) -> EffectId {
        let mut mailbox = self.mailbox();
        mailbox.last_id += 1;
        mailbox.last_id
    }

    /// Starts an effect, and does not wait.
    pub fn start(&self, effect: Effect) -> Running {
        let id = self.new_id();
        self.mailbox().start(id, effect);
        Running {
            id,
            host: self.clone(),
        }
    }

    /// Waits for the first of these effects to finish.
    pub async fn first_of(&self, ids: &[EffectId]) -> Finished {
        poll_fn(|_| self.mailbox().take(ids).map_or(Poll::Pending, Poll::Ready)).await
    }

    /// The result of an effect; none if it takes longer than this.
    pub async fn wait(&self, running: &Running, ms: Millis) -> Option<EffectResult> {
        let timer = self.start(Effect::Sleep { ms });
        let first = self.first_of(&[running.id, timer.id]).await;
        (first.id == running.id).then_some(first.result)
    }

    /// The result of an effect, or an error that says what has used up the time.
    pub async fn wait_in_time(&self, running: Running, what: &str) -> Result<EffectResult> {
        let kind = ErrorKind::Unavailable {
            reason: UnavailableReason::Timeout,
            retry_after_ms: None,
        };
        let left = self.time_left();
        if let Some(result) = self.wait(&running, left).await {
            return Ok(result);
        }
        let deadline = self.mailbox().deadline;
        Err(if self.now() > deadline + SUSPENDED_MS {
            kind.error("the time ran out, perhaps while the app was suspended. Try again")
        } else if left == 0 {
            kind.error("the time ran out. Try again")
        } else {
            kind.error(format!(
                "{what} did not finish within the time limit, of which it had {left} ms"
            ))
        })
    }

    /// Waits up to half as long again, so that clients do not retry in step. The addition takes at
    /// most half of the time that remains. False if the call has no time for the wait itself.
    pub async fn sleep(&self, time: Millis) -> Result<bool> {
        let spare = self.time_left().saturating_sub(time);
        if spare == 0 {
            return Ok(false);
        }
        let ms = time + crypto::random_up_to(time.min(spare) / 2)?;
        let timer = self.start(Effect::Sleep { ms });
        self.first_of(&[timer.id]).await;
        Ok(true)
    }
}

/// An effect that was started. Dropping it cancels the effect.
pub(crate) struct Running {
    pub id: EffectId,
    host: Host,
}

impl Drop for Running {
    fn drop(&mut self) {
        let mut mailbox = self.host.mailbox();
        let Mailbox { open, step, .. } = &mut *mailbox;
        if let Some(position) = step.start.iter().position(|each| each.id == self.id) {
            step.start.remove(position);
        } else if open.contains(&self.id) {
            step.cancel.push(self.id);
        }
        mailbox.open.retain(|id| *id != self.id);
        mailbox.finished.retain(|each| each.id != self.id);
    }
}

/// Puts the later deadline back when it is dropped.
pub(crate) struct Limit {
    host: Host,
    deadline: Millis,
}

impl Drop for Limit {
    fn drop(&mut self) {
        self.host.mailbox().deadline = self.deadline;
    }
}

/// The error for a result that is not the success of its effect; `what` has failed.
pub(crate) fn failure(kind: ErrorKind, what: &str, result: &EffectResult) -> Error {
    let EffectResult::Failed {
        detail,
        description,
        ..
    } = result
    else {
        return ErrorKind::Internal.error(format!(
            "{what}: the host gave the result of another kind of effect"
        ));
    };
    let mut error = match (description, detail) {
        (Some(description), _) => kind.error(description),
        (None, Some(detail)) => kind.error(format!("{what}: {}", excerpt(detail))),
        (None, None) => kind.error(what),
    };
    error.from_host = true;
    error
}
