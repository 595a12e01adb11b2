//! Decides when one typing of the password ends (I6; docs/protocol/client.md, One typing).
//!
//! An app repeats a call after some errors without asking its user. All those calls belong to one
//! *typing*, which is worth one proof, and one try for each data center. The state keeps the proof
//! and the tries. When the typing ends, the proof *lapses* and the tries are forgotten.

use crate::error::{ErrorKind, Result};
use crate::host::Millis;
use crate::session::Session;
use crate::state::{OpenAttempt, Typing};

/// A call that follows the last one after such a pause is not the app's repeat of it.
const LAPSE_AFTER_S: u64 = 86_400;
/// An older date is saved at the start of a call, because a call that the app cancels saves nothing
/// at its end. A newer one is not, so that a slow store does not delay the proof of a last guess.
const SAVE_AFTER_S: u64 = 3_600;

/// Ends the last typing after a long pause, and otherwise gives it the date of this call.
pub(super) async fn begin_call(session: &mut Session, previous: &mut Option<Session>) {
    let (date_s, limit) = (session.host.date_s(), session.limit);
    let must_save = std::iter::once(&*session)
        .chain(&*previous)
        .flat_map(|session| session.state.attempts())
        .map(|each| date_s.saturating_sub(each.typing.used_at))
        .any(|age_s| SAVE_AFTER_S < age_s && age_s <= longest_pause_s(limit));
    retain_attempts(session, previous, &|attempt| {
        date(attempt, date_s, limit);
        true
    });
    if must_save
        && let Err(error) = session
            .save(session.state.clone(), "The call goes on")
            .await
    {
        session.host.warn(&error.message);
    }
}

/// Ends the attempt's typing after a long pause, and otherwise gives it the date of this call.
pub(super) fn date(attempt: &mut OpenAttempt, date_s: u64, limit: Millis) {
    let used_at = attempt.typing.used_at;
    let has_live_proof = attempt.opened.iter().any(|each| !each.notes.has_lapsed);
    if used_at > 0 && date_s.saturating_sub(used_at) > longest_pause_s(limit) {
        end_typing(attempt);
    } else if has_live_proof || !attempt.typing.tries.is_empty() {
        attempt.typing.used_at = date_s;
    }
}

/// The date is that of a call's start, and a node can stall the call until its time limit.
fn longest_pause_s(limit: Millis) -> u64 {
    LAPSE_AFTER_S + limit / 1000
}

/// Ends the typing if the app has its result, or must ask its user now.
pub(super) fn end_call<T>(
    session: &mut Session,
    previous: &mut Option<Session>,
    result: Result<T>,
) -> Result<T> {
    match result.as_ref().map_err(|error| &error.kind) {
        Ok(_) => retain_attempts(session, previous, &|attempt| !attempt.has_proof_or_tries()),
        Err(ErrorKind::WrongPassword { .. } | ErrorKind::Superseded) => {
            retain_attempts(session, previous, &|attempt| {
                end_typing(attempt);
                true
            });
        }
        Err(_) => {}
    }
    result
}

fn end_typing(attempt: &mut OpenAttempt) {
    attempt.typing = Typing::default();
    if let Some(proof) = &mut attempt.opened {
        proof.notes.has_lapsed = true;
    }
}

fn retain_attempts(
    session: &mut Session,
    previous: &mut Option<Session>,
    keep: &dyn Fn(&mut OpenAttempt) -> bool,
) {
    for session in std::iter::once(session).chain(previous) {
        session.state.retain_attempts(keep);
    }
}
