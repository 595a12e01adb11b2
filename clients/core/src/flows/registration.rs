//! The second half of a registration, which sends only saved bytes, so that a kill loses nothing.
//!
//! 1. Three data centers store it as pending, and return a hash of the data that they keep.
//! 2. Three data centers activate it, which deletes the old one, and return the hash again.
//!
//! If an answer is missing or has no hash, the record is read at three data centers. A password is
//! never registered a second time unless the user asks for it: each new registration would give ten
//! more guesses to an attacker between client and vault (I6).
//!
//! An account that never had a key has none to lose, so both steps share one request (`upload`).

use super::agreement::confirm_restore;
use super::discovery::discover;
use super::failover::{Seats, ask};
use super::record::was_used;
use super::round::Round;
use super::upload::{begin_put, objection, request_for};
use crate::error::{Error, ErrorKind, Result, UnavailableReason};
use crate::json;
use crate::nodes::{MAJORITY, Source};
use crate::session::{Answer, Checked, Session};
use crate::state::{OpenRegistration, Unconfirmed};
use crate::task::Registered;
use crate::transport::Request;
use crate::wire::{RecordAnswer, RegistrationBody, RegistrationState, StoredAnswer};

/// Requests to a silent data center before the registration counts as unconfirmed there.
const COMPARE_ROUNDS: u32 = 3;
/// Data centers that must confirm the new registration before it is activated or relied on.
const MIN_COMPARED_SEATS: usize = 2;

pub(super) const USED_SINCE: &str = "the account has been used since this registration was \
    interrupted, so it was dropped. Ask the user whether to register again";

/// Which call has made a registration.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The running one. These endpoints get the activation with the PUT.
    Sealed(&'a [usize]),
    /// An earlier one, perhaps years ago. It is activated only in the era in which it was made.
    Resumed,
}

/// Finishes the registration in the state, if there is one.
pub(super) async fn resume(session: &mut Session) -> Result<Option<Registered>> {
    let Some(saved) = session.state.registration.clone() else {
        return Ok(None);
    };
    discover(session, MAJORITY).await?;
    finish(session, &saved, Origin::Resumed).await.map(Some)
}

/// Forgets an interrupted registration; true if there was one.
///
/// It may be active already, or become so when a delayed request arrives, even if the record is
/// empty now. So its id and content are kept for the status.
pub(super) async fn abandon(session: &mut Session) -> Result<bool> {
    if session.state.registration.is_none() {
        return Ok(false);
    }
    let mut state = session.state.clone();
    state.abandon_registration();
    session
        .save(state, "The registration is still unfinished")
        .await?;
    Ok(true)
}

/// Stores, compares, activates and compares a saved registration. The result has no key.
pub(super) async fn finish(
    session: &mut Session,
    new: &OpenRegistration,
    origin: Origin<'_>,
) -> Result<Registered> {
    let result = store_and_activate(session, new, origin).await;
    let mut doubts = result.map_err(|error| interrupted(session, error))?;
    if doubts.len() > MAJORITY - MIN_COMPARED_SEATS {
        let warning = "No second data center has confirmed that the new registration is active";
        session.host.warn(warning);
    }
    if !new.verified {
        doubts.push(
            "fewer than four data centers took part in the start, so that a faulty one could not \
             be identified"
                .into(),
        );
    }
    session.forget_attempts();
    let (state, registration_id) = (&mut session.state, new.registration_id);
    (state.registration, state.recovered_from) = (None, None);
    state.recovered = state.sealed.take();
    state.registered = Some(registration_id);
    state.unconfirmed = (!doubts.is_empty()).then(|| Unconfirmed {
        registration_id,
        seats: new.seats.clone(),
    });
    Ok(Registered {
        registration_id,
        backup_key: None,
        confirmed: doubts.is_empty(),
        doubts,
    })
}

/// After an error, drops the saved registration or tells the user to resume it.
pub(super) fn interrupted(session: &mut Session, error: Error) -> Error {
    if error.kind == ErrorKind::Superseded {
        session.state.abandon_registration(); // an activation that was sent earlier may still arrive
    } else if error.kind == ErrorKind::Conflict {
        // Two data centers have refused it, so the registration can never become active.
        session.state.registration = None;
    } else if error.is_temporary() && session.state.registration.is_some() {
        let how = if session.caller.is_volatile() {
            " with this same object"
        } else {
            ""
        };
        return error.and(&format!(
            "The new password may be active already: resume the registration{how} to finish it"
        ));
    }
    error
}

/// Returns the doubts of the comparison after the activation.
async fn store_and_activate(
    session: &mut Session,
    new: &OpenRegistration,
    origin: Origin<'_>,
) -> Result<Vec<String>> {
    use RegistrationState::{Active, Pending};
    let activators = match origin {
        Origin::Sealed(activators) => activators,
        Origin::Resumed => &[],
    };
    let ahead = begin_put(session, new, activators).await?;
    let answers = send_to_three(session, new, Pending, Some(ahead)).await?;
    // The PUT or an earlier run may have activated it.
    let is_pending = answers.iter().any(|answer| answer.value.state == Pending);
    if is_pending {
        confirm_restore(session).await; // while the restored registration is still the active one
    }
    let reached = if is_pending { Pending } else { Active };
    // Only a read shows the era.
    let era = match origin {
        Origin::Resumed if is_pending => {
            Some(json::from_json::<RegistrationBody>(&new.put_body)?.era)
        }
        _ => None,
    };
    let mut doubts = Vec::new();
    if !is_shown_by_three(session, new, &answers, reached)? || era.is_some() {
        doubts = compare(session, new, reached, MIN_COMPARED_SEATS, era).await?;
    }
    if doubts.len() > MAJORITY - MIN_COMPARED_SEATS {
        let kind = ErrorKind::Unavailable {
            reason: UnavailableReason::Unreachable,
            retry_after_ms: None,
        };
        let doubts = doubts.join("; ");
        return Err(kind.error(format!(
            "the new registration could not be compared: {doubts}"
        )));
    }
    if !is_pending {
        return Ok(doubts);
    }
    let answers = send_to_three(session, new, Active, None).await?;
    if is_shown_by_three(session, new, &answers, Active)? {
        return Ok(Vec::new());
    }
    compare(session, new, Active, 0, None).await
}

/// The answers of one to three data centers.
///
/// While any node accepts the request, refusals decide nothing: the comparison shows their cause.
async fn send_to_three(
    session: &mut Session,
    new: &OpenRegistration,
    goal: RegistrationState,
    ahead: Option<Round>,
) -> Result<Vec<Checked<StoredAnswer>>> {
    let request = request_for(new, goal);
    let objection = |answer: &StoredAnswer| objection(new, goal, answer);
    let mut seats = Seats::new(MAJORITY);
    seats.ahead = ahead;
    seats.rounds = Some(2);
    seats.confirmed_by = usize::MAX;
    let mut answers = seats.ask(session, &request, &objection).await?;
    if answers.is_empty() {
        let answer = ask(session, &request).await?;
        answers.push(session.check_with(&answer, &objection)?);
    }
    Ok(answers)
}

/// Whether three answers show the content. It fails if one shows another.
fn is_shown_by_three(
    session: &Session,
    new: &OpenRegistration,
    answers: &[Checked<StoredAnswer>],
    reached: RegistrationState,
) -> Result<bool> {
    let mut shown = 0;
    for answer in answers {
        match answer.value.content {
            Some(content) if content == new.content => shown += 1,
            Some(_) => return Err(other_data(session, new, &answer.source, reached)),
            None => {}
        }
    }
    Ok(shown >= MAJORITY)
}

fn other_data(
    session: &Session,
    new: &OpenRegistration,
    source: &Source,
    reached: RegistrationState,
) -> Error {
    let put = json::decode::<RegistrationBody>(&new.put_body);
    let result = match reached {
        RegistrationState::Pending if put.is_ok_and(|put| was_used(put.era)) => {
            "it was not activated"
        }
        _ => "the new key must not be relied on",
    };
    session.tampered(
        source,
        &format!("stores other data than this client sent; {result}"),
    )
}

/// Asks three data centers what they keep; returns a doubt for each that gave no answer.
///
/// The call fails without `needed` answers, so it seeks those until its deadline (I14). With `era`,
/// a pending registration counts only in that era.
async fn compare(
    session: &mut Session,
    new: &OpenRegistration,
    reached: RegistrationState,
    needed: usize,
    era: Option<u64>,
) -> Result<Vec<String>> {
    let mut seats = Seats::new(MAJORITY);
    seats.rounds = Some(COMPARE_ROUNDS);
    let request = Request::get_record();
    let mut answers: Vec<Checked<RecordAnswer>> = Vec::new();
    let mut read = |session: &mut Session, answer: &Answer| {
        answers.push(session.check(answer)?);
        Ok(())
    };
    let mut polled = seats.poll(session, &request, &mut read).await;
    if matches!(polled, Ok(count) if count < needed) {
        (seats.count, seats.rounds) = (needed, None);
        polled = seats.poll(session, &request, &mut read).await;
    }
    if matches!(&polled, Err(error) if matches!(error.kind, ErrorKind::Unavailable { .. })) {
        // The silence of the others must not hide a difference.
        doubts_in(session, new, &answers, reached, era)?;
    }
    match polled {
        Err(error) if error.is_lost_race() => {
            return Err(
                ErrorKind::Tampered.error(format!("a node refused to show the record: {error}"))
            );
        }
        result => result?,
    };
    doubts_in(session, new, &answers, reached, era)
}

/// Judges the answers of `compare`.
fn doubts_in(
    session: &Session,
    new: &OpenRegistration,
    answers: &[Checked<RecordAnswer>],
    reached: RegistrationState,
    era: Option<u64>,
) -> Result<Vec<String>> {
    let (mut doubts, mut others) = (Vec::new(), Vec::new());
    for Checked {
        value: record,
        source,
    } in answers
    {
        let who = session.name_of(source);
        let pending = record.pending.filter(|_| {
            reached == RegistrationState::Pending && era.is_none_or(|era| era == record.era)
        });
        let content = match pending {
            _ if record.registration_id == Some(new.registration_id) => record.content,
            Some(pending) if pending.registration_id == new.registration_id => pending.content,
            _ => {
                others.push(who);
                continue;
            }
        };
        match content {
            None => doubts.push(format!(
                "{who} could not open what it keeps (its HSM is away)"
            )),
            Some(content) if content != new.content => {
                return Err(other_data(session, new, source, reached));
            }
            Some(_) => {}
        }
    }
    if others.len() > 1 && era.is_some() {
        return Err(ErrorKind::Superseded.error(USED_SINCE));
    }
    refuse_other_registration(&others)?;
    doubts.extend((answers.len()..MAJORITY).map(|_| "a data center could not be asked".into()));
    Ok(doubts)
}

/// Takes the names of the nodes that show another registration than ours.
fn refuse_other_registration(names: &[String]) -> Result<()> {
    match names {
        [] => Ok(()),
        // If one false answer were enough, the client could discard its only key.
        [one] => Err(ErrorKind::Tampered.error(format!(
            "{one} alone shows another registration: it is faulty, or another device of yours is \
             registering now. Nothing was deleted; resume the registration to find out"
        ))),
        several => Err(ErrorKind::Superseded.error(format!(
            "{} keep another registration now; if no other device of yours registered, do not \
             rely on this vault until its operator explains it",
            several.join(" and ")
        ))),
    }
}
