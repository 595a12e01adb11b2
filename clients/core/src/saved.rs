//! Answers questions about a stored state, for a program that keeps records of its own beside it.

use serde::Serialize;

use crate::bytes::{Id, SecretText};
use crate::error::Result;
use crate::state::State;

/// What a state says about one vault.
#[derive(Serialize)]
pub struct Summary {
    /// The interrupted registration.
    pub registration_id: Option<Id>,
    /// An attempt is unfinished.
    pub has_attempt: bool,
    /// A key was registered or opened with this state.
    pub has_record: bool,
    /// Too few data centers have confirmed the active registration.
    pub unconfirmed: bool,
    /// The registration that has released the given key, unless two data centers have shown it.
    pub unconfirmed_source: Option<Id>,
}

/// The summary for the current vault, and then for the previous one if there is one.
///
/// # Errors
///
/// `State` if the state is damaged or too new.
pub fn summarize(state: &str, key: &[u8]) -> Result<Vec<Summary>> {
    let state = State::decode(state)?;
    let summary = |each: &State| Summary {
        registration_id: each.registration.as_ref().map(|open| open.registration_id),
        has_attempt: each.attempts().next().is_some(),
        has_record: each.pins.record_id.is_some(),
        unconfirmed: each.unconfirmed.is_some(),
        unconfirmed_source: each.recovered_from.filter(|_| each.is_unconfirmed_key(key)),
    };
    let vaults = std::iter::once(&state).chain(state.previous.as_deref());
    Ok(vaults.map(summary).collect())
}

/// The state in which no registration but `kept` counts as this device's. None if nothing changes.
///
/// # Errors
///
/// `State` if the state is damaged or too new.
pub fn disown_others(state: &str, kept: &[u8]) -> Result<Option<SecretText>> {
    let mut state = State::decode(state)?;
    let disown = |each: &mut State| each.registered.take_if(|own| **own != *kept).is_some();
    let has_changed = disown(&mut state) | state.previous.as_deref_mut().is_some_and(disown);
    has_changed.then(|| state.encode()).transpose()
}
