//! One attempt at the password: saves it, sends it, and opens the answer.
//!
//! The attempt is in the state before it is first sent, so that after any failure the same attempt
//! is repeated, and no second one is charged (I5).
//!
//! If the answer does not open, another data center is asked with `verify`, because a faulty key
//! share looks like a wrong password. **No data center gets a second try** (I6). Each one can build
//! an answer for a password that it guesses, and see whether a proof follows. Nothing counts such a
//! guess. The tries are saved with the attempt, so that they also bind the app's repeats.

use quorumvault_protocol::opaque_client::{self, Ksf, Opened as Keys};

use super::failover::AnyNode;
use super::record;
use crate::bytes::Bytes;
use crate::crypto;
use crate::device;
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::host::Millis;
use crate::json;
use crate::nodes::NodeAndSeat;
use crate::session::{Checked, Session};
use crate::state::{OpenAttempt, State, Try};
use crate::transport::{Request, Stage};
use crate::wire::{AttemptAnswer, AttemptBody};

/// Devices that are proving the password may have taken all guesses, or ended the era.
const OTHER_DEVICE_WAITS_MS: [Millis; 7] = [250, 500, 1_000, 1_000, 1_000, 2_000, 2_000];

const TRY_NOT_SAVED: &str = "The guess was counted. Call again when the state can be written: that finishes the same attempt";

type Attempted = Checked<AttemptAnswer>;

/// An attempt, and the answer that its password has opened.
pub(super) struct RightGuess {
    pub attempt: OpenAttempt,
    pub answer: Attempted,
    pub keys: Keys,
}

/// Whether the attempt was begun with this password, tested without the vault.
pub(super) fn was_made_with(attempt: &OpenAttempt, password: &[u8]) -> bool {
    opaque_client::login_has_password(&attempt.client_state, password) == Ok(true)
}

/// The saved attempt of this password. One beside a lapsed proof is the newer of the two.
pub(super) fn saved_for(state: &State, password: &[u8]) -> Option<OpenAttempt> {
    let same = state
        .attempts()
        .filter(|each| was_made_with(each, password));
    same.min_by_key(|each| each.opened.is_some()).cloned()
}

/// Asks last the nodes for whose answers a saved proof was signed. They may have lied.
pub(super) fn prefer_other_nodes(session: &mut Session) {
    let proofs = session.state.attempts().flat_map(|each| &each.opened);
    for &endpoint in proofs.flat_map(|proof| &proof.notes.endpoints) {
        // The app may have had more of them.
        if usize::from(endpoint) < session.nodes.len() {
            session.nodes.ask_last(endpoint.into());
        }
    }
}

/// Makes this password's attempt the current one: the saved attempt, or else a new one.
///
/// The attempts of other passwords stay in the state, because one of them may be the right one. The
/// state is saved in both cases: a device that cannot save it could not save the proof either.
///
/// `is_proven` says that the vault has accepted the saved proof, and so may refuse its attempt.
pub(super) async fn begin(
    session: &mut Session,
    password: &[u8],
    is_proven: bool,
) -> Result<OpenAttempt> {
    let attempt = match saved_for(&session.state, password) {
        Some(saved) if !(is_proven && saved.opened.is_some()) => saved,
        proven => {
            if session.state.attempt.is_some() && session.state.receipt().is_none() {
                record::status(session).await?; // earlier attempts are stored in the receipt
            }
            let started = opaque_client::login_start(password)?;
            OpenAttempt {
                ke1: Bytes(started.message),
                client_state: started.state[..].into(),
                charged: Charged::Unknown,
                opened: None,
                _disputed: false,
                typing: proven.map(|each| each.typing).unwrap_or_default(),
            }
        }
    };
    let mut state = session.state.clone();
    state.turn_to(attempt.clone());
    session.save(state, "This guess was not sent").await?;
    Ok(attempt)
}

/// Opens the answer of one data center, or else that of a further one.
pub(super) async fn try_password(
    session: &mut Session,
    mut attempt: OpenAttempt,
    password: &[u8],
) -> Result<RightGuess> {
    loop {
        let Checked { value, source } = match send_and_open(session, &attempt, password).await {
            Ok((answer, Some(keys))) => {
                return Ok(RightGuess {
                    attempt,
                    answer,
                    keys,
                });
            }
            Ok((answer, None)) => answer,
            Err(error) => return Err(probably_wrong(session, &attempt, error)),
        };
        (attempt.charged, attempt.typing.used_at) = (Charged::Yes, session.host.date_s());
        attempt.typing.tries.push(Try {
            node: source.node,
            seat: source.seat,
            era: value.era,
            remaining: value.guesses_remaining,
            verified: value.verified,
        });
        session.state.attempt = Some(attempt.clone());
        let tries = &attempt.typing.tries;
        if tries.len() >= if may_drop(tries) { 2 } else { 3 } {
            drop_wrong_one(session, tries);
            let verified = value.verified && tries.iter().all(|each| each.seat.is_some());
            return Err(wrong_password(value.guesses_remaining, verified, 1));
        }
        session.save(session.state.clone(), TRY_NOT_SAVED).await?;
    }
}

/// Replaces `Unavailable` after a try. An app that reaches only one node would repeat it for ever.
fn probably_wrong(session: &mut Session, attempt: &OpenAttempt, error: Error) -> Error {
    let tries = &attempt.typing.tries;
    let (Some(last), ErrorKind::Unavailable { .. }) = (tries.last(), &error.kind) else {
        return error;
    };
    if session.nodes.other_seats(&tried_seats(attempt)).is_empty() {
        drop_wrong_one(session, tries);
    }
    wrong_password(last.remaining, false, 1).and("No second data center has confirmed that")
}

fn tried_seats(attempt: &OpenAttempt) -> Vec<NodeAndSeat> {
    let tries = attempt.typing.tries.iter();
    tries.map(|each| (each.node, each.seat)).collect()
}

fn guess_remains(tries: &[Try]) -> bool {
    tries.iter().all(|each| each.remaining > 0)
}

/// Whether no single node can have made a right last guess look wrong in these answers (I13).
///
/// A node can spoil an unverified answer with a wrong share, and can say anything in its own.
fn may_drop(tries: &[Try]) -> bool {
    guess_remains(tries) || tries.iter().filter(|each| each.verified).count() >= 2
}

/// Drops the current attempt, whose password has opened no answer, unless it may be needed.
fn drop_wrong_one(session: &mut Session, tries: &[Try]) {
    let state = &mut session.state;
    if may_drop(tries) {
        state.attempt = None;
    }
    if guess_remains(tries) {
        // The guess of a proof whose era has passed is no longer counted.
        let era = tries.iter().map(|each| each.era).min();
        let earlier = &mut state.earlier_attempts;
        earlier.retain(|each| each.opened.iter().all(|proof| Some(proof.era) >= era));
    } else {
        let memory = &session.caller.memory;
        memory.note_used_up(session.account.registration_id, session.clock());
    }
}

/// The error for a password that cost `counted` guesses.
pub(super) fn wrong_password(remaining: u64, verified: bool, counted: u8) -> Error {
    let forms = match counted {
        1 => "",
        _ => " in both of its Unicode forms, so two guesses were counted",
    };
    let guesses = if remaining == 1 {
        "guess remains"
    } else {
        "guesses remain"
    };
    let kind = ErrorKind::WrongPassword {
        remaining,
        verified,
        counted,
    };
    let doubt = if verified { "" } else { "probably a " };
    kind.error(format!(
        "{doubt}wrong password{forms}; {remaining} {guesses} before the key is destroyed for ever"
    ))
}

async fn send_and_open(
    session: &mut Session,
    attempt: &OpenAttempt,
    password: &[u8],
) -> Result<(Attempted, Option<Keys>)> {
    let answer = send(session, attempt).await?;
    let keys = open_ke2(session, attempt, &answer.value.ke2, password).await?;
    Ok((answer, keys))
}

/// The answer of any data center that has not had its try.
async fn send(session: &mut Session, attempt: &OpenAttempt) -> Result<Attempted> {
    let mut any_node = AnyNode::new();
    any_node.besides = tried_seats(attempt);
    let nodes = &mut session.nodes;
    if let Some(unconfirmed) = &session.state.unconfirmed {
        // A login in any other data center confirms the registration.
        let has_started = |seat| unconfirmed.seats.contains(&seat);
        for endpoint in nodes.select(|node| node.seat.is_some_and(has_started)) {
            nodes.ask_last(endpoint);
        }
    }
    let is_only_try = nodes.known_seats(true) == 1;
    if attempt.opened.is_some() {
        prefer_other_nodes(session); // this matters more
    }
    let verify = !any_node.besides.is_empty() || session.state.unconfirmed.is_some() || is_only_try;
    let ke1 = attempt.ke1;
    let body = json::encode(&AttemptBody { ke1, verify })?;
    let mut request = Request::new("POST", "/v1/attempts").with_body(body.as_bytes());
    (request.charges, request.stage) = (true, Stage::Begins);
    request.must_be_sent = session.charged != Charged::No;
    let mut waits = OTHER_DEVICE_WAITS_MS.into_iter();
    let answer = loop {
        let result = any_node.ask(session, &request).await;
        let may_pass = match result.as_ref().map_err(|error| &error.kind) {
            Err(ErrorKind::Exhausted) => {
                let memory = &session.caller.memory;
                !memory.was_just_used_up(session.account.registration_id, session.clock())
            }
            other => matches!(other, Err(ErrorKind::Superseded)),
        };
        match waits.next() {
            Some(wait) if may_pass && session.host.sleep(wait).await? => {}
            _ => break result?,
        }
    };
    let checked = session.check_with(&answer, &|answer: &AttemptAnswer| {
        (crypto::attempt_id(&answer.record_id, &ke1) != Ok(answer.attempt_id))
            .then_some("gave an attempt id that does not match the request")
    })?;
    // A volatile attempt stays under the id by which the next call will look for it.
    if !session.caller.is_volatile() || session.account.registration_id.is_none() {
        session.account.registration_id = Some(checked.value.registration_id);
    }
    Ok(checked)
}

/// Opens KE2; none if the password is wrong, or a node is faulty.
pub(super) async fn open_ke2(
    session: &Session,
    attempt: &OpenAttempt,
    ke2: &[u8],
    password: &[u8],
) -> Result<Option<Keys>> {
    let Ok(input) = opaque_client::oprf_output(&attempt.client_state, password, ke2) else {
        return Ok(None); // not even a group element
    };
    let ksf = Ksf::Stretched(device::stretch_in(&session.host, &input).await?);
    Ok(opaque_client::login_finish(&attempt.client_state, password, ke2, ksf).ok())
}
