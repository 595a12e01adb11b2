//! Loads, saves and removes the state through the host, and names the reason of each failure.

use crate::effect::{Effect, EffectResult, StorageFailure};
use crate::error::{Error, ErrorKind, Result, StateReason};
use crate::host::{Host, Millis, SUSPENDED_MS, failure};
use crate::memory::Memory;
use crate::state::State;

const LOCK_POLL_MS: Millis = 20;
/// The storage gets this long even after the deadline, because a call that has run out of time
/// still saves what it has learned.
const LEAST_TIME_MS: Millis = 5_000;

/// Takes the lock, and reads the state.
pub(crate) async fn load(host: &Host) -> Result<State> {
    match perform_with_lock(host, Effect::Load).await? {
        EffectResult::Loaded { state: Some(text) } => State::decode(&text),
        EffectResult::Loaded { state: None } => Ok(State::default()),
        other => Err(storage_failure("cannot read the state", &other)),
    }
}

pub(crate) async fn save(host: &Host, state: &State) -> Result<()> {
    let state = state.encode()?;
    match perform(host, Effect::Save { state }).await? {
        EffectResult::Done => Ok(()),
        other => Err(storage_failure("cannot write the state", &other)),
    }
}

/// Removes the state. Without `force`, it must be damaged or known to hold nothing unfinished.
pub(crate) async fn remove(host: &Host, memory: &Memory, force: bool) -> Result<()> {
    if !force {
        match load(host).await {
            Ok(state)
                if state.has_open_attempt()
                    || state.has_open_registration()
                    || memory.has_attempts() =>
            {
                return Err(ErrorKind::Unfinished.error(
                    "the state holds an interrupted guess or registration, which may be the only \
                     way to the key; nothing was removed. Recover the key or resume the \
                     registration first, or force the removal",
                ));
            }
            Err(error) if !is_damaged(&error) => return Err(error),
            _ => {}
        }
    }
    memory.forget_account();
    let state = State::default().encode()?;
    match perform_with_lock(host, Effect::Remove { state }).await? {
        EffectResult::Done => Ok(()),
        other => Err(storage_failure("cannot remove the state", &other)),
    }
}

fn is_damaged(error: &Error) -> bool {
    let reason = StateReason::Damaged;
    error.kind == ErrorKind::State { reason }
}

/// Repeats an effect that takes the lock, for as long as another call has it.
async fn perform_with_lock(host: &Host, effect: Effect) -> Result<EffectResult> {
    loop {
        match perform(host, effect.clone()).await? {
            EffectResult::InUse if host.sleep(LOCK_POLL_MS).await? => {}
            EffectResult::InUse => {
                return Err(StateReason::InUse
                    .error("the state is in use by another call; wait until that is over"));
            }
            result => return Ok(result),
        }
    }
}

/// No effect follows one that hangs, because the late write could replace a newer state.
async fn perform(host: &Host, effect: Effect) -> Result<EffectResult> {
    if !host.mailbox().storage_hangs {
        let time = host.time_left().max(LEAST_TIME_MS);
        let (running, until) = (host.start(effect), host.now() + time);
        let mut result = host.wait(&running, time).await;
        if result.is_none() && host.now() > until + SUSPENDED_MS {
            result = host.wait(&running, LEAST_TIME_MS).await; // the storage has not had its time
        }
        if let Some(result) = result {
            return Ok(result);
        }
        host.mailbox().storage_hangs = true;
    }
    Err(StateReason::Inaccessible
        .error("the storage of the state did not answer within the time limit; try again"))
}

fn storage_failure(what: &str, result: &EffectResult) -> Error {
    let given = match result {
        EffectResult::Failed { reason, .. } => *reason,
        _ => None,
    };
    let failed = |reason| failure(ErrorKind::State { reason }, what, result);
    match given {
        Some(StorageFailure::Damaged) => {
            failed(StateReason::Damaged).and("The state is damaged; remove it to start afresh")
        }
        Some(StorageFailure::Full) => failed(StateReason::Full).and("Free some space"),
        None => failed(StateReason::Inaccessible),
    }
}
