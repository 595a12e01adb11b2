//! Recovers the backup key: decides which attempts and proofs one typed password may cost.
//!
//! One typed password is one attempt, however often it is sent, and whichever call finishes it
//! (I5). The only exception is a wrong password, which is tried once in its other Unicode form.
//!
//! One typed password is worth one proof (I6). A recovery runs at most once for each vault in a
//! call, and signs only in its last step. It does not get there while the state has a proof of this
//! password, unless that proof has lapsed (`typed_password.rs`).
//!
//! The right password must also get the key (I13). So no attempt is sent before the device is known
//! to be able to finish it, and a saved attempt outlasts calls with other passwords.

use super::attempt::{self, RightGuess, wrong_password};
use super::discovery::discover;
use super::{proof, record, saved_proof, typed_password};
use crate::device::DeviceCheck;
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::host::Millis;
use crate::password::Password;
use crate::phase::Phase;
use crate::session::Session;
use crate::state::OpenAttempt;
use crate::task::Recovered;
use crate::wire::RecordAnswer;

/// With fewer guesses left, the other Unicode form is not tried. With no more than these, a call is
/// refused if it has a short time limit and a volatile state.
const LAST_GUESSES: u64 = 3;
/// A call with a shorter time limit may well end before its proof on a slow link.
const SHORT_LIMIT_MS: Millis = 10_000;

/// Returns the backup key.
pub(super) async fn recover(session: &mut Session, password: &Password) -> Result<Recovered> {
    if std::mem::replace(&mut session.has_tried_password, true) {
        return Err(ErrorKind::Internal.error("a call logs in to each vault only once"));
    }
    let device = DeviceCheck::start(&session.host);
    attempt::prefer_other_nodes(session);
    discover(session, 1).await?;
    let result = log_in(session, password, device).await;
    result.map_err(|error| explain(session, error))
}

async fn log_in(
    session: &mut Session,
    password: &Password,
    device: DeviceCheck,
) -> Result<Recovered> {
    let second = password.second(session.nfd_guess()).map(|form| &form[..]);
    let record = if session.caller.is_volatile() {
        Some(record::read(session).await?) // also shows that the token is valid
    } else {
        record::check_state(session).await?
    };
    if let (true, Some(record)) = (session.caller.is_volatile(), &record) {
        take_from_memory(session, record, [Some(&password.first), second]);
    }
    // An attempt of the second form shows that the first form is wrong.
    let form = second
        .filter(|form| {
            session
                .state
                .attempts()
                .any(|each| attempt::was_made_with(each, form))
        })
        .unwrap_or(&password.first);
    let mut released = saved_proof::send(session, form, record.as_ref()).await?;
    if let Some(released) = released.take_if(|each| !each.needs_new_proof)
        && let Some(recovered) = saved_proof::open_key(session, released, form).await?
    {
        return Ok(recovered);
    }
    let saved = attempt::saved_for(&session.state, form);
    if let Some(saved) = saved.as_ref().filter(|each| each.opened.is_none()) {
        // `keep_or_drop_attempts` says more when the vault has responded.
        session.charged = Charged::Unknown;
        if saved.charged == Charged::Yes {
            session.advance(Phase::Admitted);
        }
    }
    let is_proven = released.is_some();
    let is_new_guess = saved.is_none_or(|each| is_proven && each.opened.is_some());
    let tried = async {
        if let Some(record) = record.filter(|_| is_new_guess) {
            refuse_last_guesses(session, record).await?;
        }
        guess(session, device, form, second, is_proven).await
    }
    .await;
    match (tried, released) {
        (Err(error), Some(released)) => {
            let recovered = saved_proof::fall_back(session, released, form, &error).await?;
            recovered.ok_or(error)
        }
        (tried, _) => proof::prove(session, tried?).await,
    }
}

/// Puts the attempts that this process keeps for the account into the state.
///
/// Calls that ran at the same time may have left several attempts of one password. This call needs
/// only one of them, or a second one beside a lapsed proof. It leaves the rest to other calls.
fn take_from_memory(session: &mut Session, record: &RecordAnswer, forms: [Option<&[u8]>; 2]) {
    let (memory, id) = (session.caller.memory.clone(), record.registration_id);
    let mut attempts = memory.take_attempts(session.account.registration_id);
    attempts.append(&mut memory.take_attempts(id));
    session.account.registration_id = id;
    for each in &mut attempts {
        typed_password::date(each, session.host.date_s(), session.limit);
    }
    // A signed one is the best to take, so it comes last.
    let (signed, mut attempts): (Vec<_>, _) =
        attempts.into_iter().partition(|each| each.opened.is_some());
    attempts.extend(signed);
    let is_same = |each: &OpenAttempt| {
        forms
            .iter()
            .flatten()
            .any(|form| attempt::was_made_with(each, form))
    };
    let best = attempts
        .iter()
        .rfind(|each| is_same(each))
        .and_then(|each| each.opened.as_ref());
    let needed = 1 + usize::from(best.is_some_and(|proof| proof.notes.has_lapsed));
    let mut spare = attempts
        .iter()
        .filter(|each| is_same(each))
        .count()
        .saturating_sub(needed);
    for each in attempts {
        if spare > 0 && is_same(&each) {
            spare -= 1;
            memory.keep_attempt(id, each);
        } else {
            session.state.turn_to(each);
        }
    }
    attempt::prefer_other_nodes(session);
}

/// Makes none of the last guesses if the call could well lose it.
async fn refuse_last_guesses(session: &mut Session, mut record: RecordAnswer) -> Result<()> {
    if !session.caller.is_volatile() || session.caller.timeout >= SHORT_LIMIT_MS {
        return Ok(());
    }
    if session.state.attempts().any(|each| each.opened.is_some()) {
        record = record::read(session).await?; // the saved proof may have changed the count
    }
    let (remaining, limit) = (record.guesses_remaining.unwrap_or(0), record.limit);
    if remaining == 0 || remaining > LAST_GUESSES || remaining >= limit {
        return Ok(());
    }
    Err(ErrorKind::LastGuesses.error(format!(
        "only {remaining} of {limit} guesses remain, and a call that runs out of time without a \
         state file can lose one; no guess was made. Use a state file, or a time limit of at \
         least {} s",
        SHORT_LIMIT_MS / 1000
    )))
}

async fn guess(
    session: &mut Session,
    device: DeviceCheck,
    form: &[u8],
    second: Option<&[u8]>,
    is_proven: bool,
) -> Result<RightGuess> {
    device.finish(&session.host).await?;
    let begun = attempt::begin(session, form, is_proven).await?;
    let tried = try_forms(session, begun, form, second).await;
    if let Err(error) = &tried {
        keep_or_drop_attempts(session, error).await?;
    }
    tried
}

/// Tries the `form` of the password that has begun, and then the `second` one if guesses remain.
async fn try_forms(
    session: &mut Session,
    mut begun: OpenAttempt,
    form: &[u8],
    second: Option<&[u8]>,
) -> Result<RightGuess> {
    let Some(second) = second else {
        return attempt::try_password(session, begun, form).await;
    };
    if form != second {
        let error = match attempt::try_password(session, begun, form).await {
            Ok(right) => return Ok(right),
            Err(error) => error,
        };
        let ErrorKind::WrongPassword { remaining, .. } = error.kind else {
            return Err(error);
        };
        let is_in_doubt = session.state.attempt.is_some();
        if remaining < LAST_GUESSES || is_in_doubt {
            return Err(error.and(
                "Its other Unicode form, which an earlier client may have registered, was not \
                 tried: see docs/apps/sdks.md",
            ));
        }
        begun = attempt::begin(session, second, false).await?;
    }
    let tried = attempt::try_password(session, begun, second).await;
    tried.map_err(|error| match error.kind {
        ErrorKind::WrongPassword {
            remaining,
            verified,
            ..
        } => wrong_password(remaining, verified, 2),
        ErrorKind::SignInRequired => error.and(
            "One Unicode form of the password was wrong and counted; that call tries only the \
             other form",
        ),
        _ => error,
    })
}

fn is_refused_for_good(error: &Error) -> bool {
    use ErrorKind::{Exhausted, Locked, NotRegistered};
    error.is_lost_race() || matches!(error.kind, Exhausted | Locked | NotRegistered)
}

/// After an error, keeps in the state only the attempts that may still return the key.
async fn keep_or_drop_attempts(session: &mut Session, error: &Error) -> Result<()> {
    // One node's word must not cost an attempt.
    let mut is_over = is_refused_for_good(error) && session.is_confirmed_by(session.refused_by);
    let attempt = session.state.attempt.as_ref();
    let has_tries = attempt.is_some_and(|each| !each.typing.tries.is_empty());
    let is_signed = attempt.is_some_and(|each| each.opened.is_some());
    // After these refusals, the guess of an earlier call may no longer be counted.
    let is_refused = is_refused_for_good(error) || error.kind == ErrorKind::SignInRequired;
    if attempt.is_some_and(|each| each.charged == Charged::Yes) && !(is_signed || is_refused) {
        session.charged = Charged::Yes;
    }
    if is_over && error.kind == ErrorKind::Superseded {
        // One share server can make all nodes say so.
        is_over = !has_tries && {
            let mut records = record::read_at_two(session).await?;
            records.retain(|each| each.guesses_remaining > Some(0));
            session.is_confirmed_by(records.len())
        };
    }
    // Browsers repeat a request by themselves if its connection breaks. A refusal that counted no
    // guess may thus hide an earlier request that did.
    let is_uncounted = session.charged == Charged::No && !session.may_hide_attempt;
    if is_over && matches!(error.kind, ErrorKind::Locked | ErrorKind::NotRegistered) {
        session.forget_attempts();
    } else if is_over || (is_uncounted && !is_signed) {
        session.state.attempt = None;
    } else if let (Some(attempt), Charged::Yes) = (&mut session.state.attempt, session.charged) {
        attempt.charged = Charged::Yes;
    }
    Ok(())
}

/// Adds to an error what the call has cost, or how the key may still be saved.
fn explain(session: &Session, mut error: Error) -> Error {
    if session.may_hide_attempt && session.platform_repeats && error.is_temporary() {
        error.charged = error.charged.max(Charged::Unknown); // I12
    }
    match error.kind {
        ErrorKind::Unavailable { .. } | ErrorKind::Device => {
            let counted = match session.charged.max(error.charged) {
                Charged::No => return error.and("No guess was counted"),
                Charged::Unknown => "A guess may have been counted",
                Charged::Yes => "A guess was counted",
            };
            let next = if session.caller.is_volatile() {
                "the next call of this process with the same password continues it. There is no \
                 state file, so in another process it costs another guess"
            } else {
                "with the same password and state it is not counted twice"
            };
            error.and(&format!("{counted}; {next}"))
        }
        ErrorKind::Exhausted | ErrorKind::WrongPassword { remaining: 0, .. }
            if !session.state.earlier_attempts.is_empty() =>
        {
            error.earlier_guess = true;
            error.and(
                "An earlier guess of this device is unfinished. If its password was the right one, \
                 type that again before the grace period ends",
            )
        }
        ErrorKind::Exhausted => {
            error.and("To start anew now, register a new key, and let the call replace the old one")
        }
        _ => error,
    }
}
