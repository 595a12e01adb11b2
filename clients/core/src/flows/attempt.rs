//! One attempt at the password: sends it, opens the answer, signs the proof and gets the key.
//!
//! The attempt is in the state before it is first sent, so that after any failure the same attempt
//! is repeated, and no second one is charged (I5). If KE2 does not open, another data center is
//! asked with `verify`, because a faulty key share looks like a wrong password. An attempt is
//! signed for one era only, and the signature is in the state before it is sent.

use quorumvault_protocol::opaque_client::{self, Ksf, Opened as Keys};
use quorumvault_protocol::sign;

use super::agreement::MAJORITY;
use super::era_check::{Claim, Era, EraCheck};
use super::failover::AnyNode;
use super::record;
use crate::bytes::{base64url, Bytes};
use crate::crypto::{self, PROOF_BOX, WRAPPED_KEY};
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::json;
use crate::nodes::Source;
use crate::session::{Checked, Session};
use crate::state::{OpenAttempt, Opened, State};
use crate::task::Recovered;
use crate::transport::{Request, Stage};
use crate::wire::{AttemptAnswer, AttemptBody, EraAnswer, ProofAnswer, ProofBody};

type Attempted = Checked<AttemptAnswer>;

/// How an attempt with the right password ends.
pub(super) enum Finish {
    Released(Recovered),
    /// Another device proved the password before this attempt was signed; it may be sent again.
    Overtaken,
}

/// Whether the attempt was begun with this password, tested without the vault.
pub(super) fn was_made_with(attempt: &OpenAttempt, password: &[u8]) -> bool {
    opaque_client::login_has_password(&attempt.client_state, password) == Ok(true)
}

/// The saved attempt of this password that can be sent again, which a signed one cannot.
pub(super) fn saved_for(state: &State, password: &[u8]) -> Option<OpenAttempt> {
    let mut unsigned = state.attempts().filter(|each| each.opened.is_none());
    unsigned.find(|each| was_made_with(each, password)).cloned()
}

/// Makes this password's attempt the current one: the saved attempt, or else a new one.
///
/// The attempts of other passwords stay in the state, because one of them may be the right one. The
/// state is saved in both cases: a device that cannot save it could not save the proof either.
pub(super) async fn begin(session: &mut Session, password: &[u8]) -> Result<()> {
    let attempt = match saved_for(&session.state, password) {
        Some(saved) => saved,
        None => {
            if session.state.attempt.is_some() && session.state.receipt().is_none() {
                record::status(session).await?; // earlier attempts are stored in the receipt
            }
            let started = opaque_client::login_start(password)?;
            OpenAttempt {
                ke1: Bytes(started.message),
                client_state: started.state[..].into(),
                charged: Charged::Unknown,
                opened: None,
                disputed: false,
            }
        }
    };
    let mut state = session.state.clone();
    state.turn_to(attempt);
    session.save(state, "This guess was not sent").await
}

/// Goes on with the current attempt, which was made with this password and is not signed yet.
pub(super) async fn finish(session: &mut Session, password: &[u8]) -> Result<Finish> {
    let Some(mut attempt) = session.state.attempt.clone() else {
        return Err(ErrorKind::Internal.error("there is no attempt to finish"));
    };
    let mut era_check = EraCheck::new();
    let (attempted, keys) = match guess(session, &attempt, password, &mut era_check).await {
        Err(error) if error.kind == ErrorKind::Superseded => return Ok(Finish::Overtaken),
        result => result?,
    };
    if era_check.confirm(session, &claim_of(&attempted)).await? == Era::Overtaken {
        return Ok(Finish::Overtaken);
    }
    let opened = sign_proof(session, &attempt, &attempted, &keys)?;
    session.pin(attempted.value.record_id);
    (attempt.charged, attempt.opened) = (Charged::Yes, Some(opened.clone()));
    attempt.disputed = false;
    let mut state = session.state.clone();
    state.forget_attempts(); // this password is right, so the others are wrong
    state.attempt = Some(attempt);
    let otherwise = "The password is right, and its guess was counted. Call again when the state \
                     can be written: that finishes the same attempt";
    session.save(state, otherwise).await?;
    let released = send_proof(session, &opened, Vec::new()).await?;
    let recovered = open_key(session, &released, &keys)?;
    confirm_registration(session, &attempted.source);
    Ok(Finish::Released(recovered))
}

/// Sends the proof that an earlier call has saved, and returns the key if this is its password.
///
/// With another password the answer cannot be opened, so one node could pretend that it has reset
/// the count. A second data center must then accept the proof too.
pub(super) async fn finish_signed(
    session: &mut Session,
    attempt: &OpenAttempt,
    opened: &Opened,
    password: Option<&[u8]>,
) -> Result<Option<Recovered>> {
    let released = send_proof(session, opened, Vec::new()).await?;
    let Some(password) = password else {
        send_proof(session, opened, same_seat(session, &released.source)).await?;
        return Ok(None);
    };
    let keys = open(session, attempt, &opened.ke2, password).await?;
    keys.map(|keys| open_key(session, &released, &keys))
        .transpose()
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

/// Sends the attempt. If the answer does not open, has another data center verify it.
async fn guess(
    session: &mut Session,
    attempt: &OpenAttempt,
    password: &[u8],
    era_check: &mut EraCheck,
) -> Result<(Attempted, Keys)> {
    let mut any_node = AnyNode::new();
    if let Some(unconfirmed) = &session.state.unconfirmed {
        // The other data centers can confirm the registration.
        let seats = &unconfirmed.seats;
        any_node.defer = session
            .nodes
            .select(|node| seats.contains(&node.endpoint.seat));
    }
    if let Some(&nearest) = any_node.candidates(session).first() {
        era_check.ask_ahead(session, nearest).await?;
    }
    let mut first: Option<(Source, u64)> = None;
    loop {
        let verify = first.is_some() || session.state.unconfirmed.is_some();
        let sending = async {
            let attempted = send(session, attempt, verify, &any_node).await?;
            let endpoint = attempted.source.endpoint;
            era_check.ask_ahead(session, endpoint).await?; // if another node has answered
            let keys = open(session, attempt, &attempted.value.ke2, password).await?;
            Ok::<_, Error>((attempted, keys))
        };
        match (sending.await, first) {
            (Ok((attempted, Some(keys))), _) => return Ok((attempted, keys)),
            (Ok((Checked { value, source }, None)), None) => {
                first = Some((source, value.guesses_remaining));
                any_node.avoid = same_seat(session, &source);
            }
            (Ok((Checked { value, source }, None)), Some((first, _))) => {
                let verified = value.verified && first.is_independent_of(&source);
                return Err(wrong_password(value.guesses_remaining, verified, 1));
            }
            // "Try again" would let the user mistype all guesses away.
            (Err(error), Some((_, remaining)))
                if matches!(error.kind, ErrorKind::Unavailable { .. }) =>
            {
                session.lacks_second_answer = true;
                let wrong = wrong_password(remaining, false, 1);
                return Err(wrong.and("No second data center has confirmed that"));
            }
            (Err(error), _) => return Err(error),
        }
    }
}

/// The endpoints of the data center that an answer came from.
fn same_seat(session: &Session, source: &Source) -> Vec<usize> {
    let mut endpoints = session
        .nodes
        .select(|node| node.endpoint.seat == source.seat);
    endpoints.push(source.endpoint);
    endpoints
}

async fn send(
    session: &mut Session,
    attempt: &OpenAttempt,
    verify: bool,
    any_node: &AnyNode,
) -> Result<Attempted> {
    let ke1 = attempt.ke1;
    let body = json::encode(&AttemptBody { ke1, verify })?;
    let mut request = Request::new("POST", "/v1/attempts").with_body(body.as_bytes());
    (request.charges, request.stage) = (true, Stage::Begins);
    let answer = any_node.ask(session, &request).await?;
    session.check_with(&answer, &|answer: &AttemptAnswer| {
        (crypto::attempt_id(&answer.record_id, &ke1) != Ok(answer.attempt_id))
            .then_some("gave an attempt id that does not match the request")
    })
}

/// Opens KE2; none if the password is wrong, or a node is faulty.
async fn open(
    session: &Session,
    attempt: &OpenAttempt,
    ke2: &[u8],
    password: &[u8],
) -> Result<Option<Keys>> {
    let Ok(input) = opaque_client::oprf_output(&attempt.client_state, password, ke2) else {
        return Ok(None); // not even a group element
    };
    let ksf = Ksf::Stretched(crypto::stretch_in(&session.host, &input).await?);
    Ok(opaque_client::login_finish(&attempt.client_state, password, ke2, ksf).ok())
}

fn claim_of(attempted: &Attempted) -> Claim {
    Claim {
        value: EraAnswer {
            era: attempted.value.era,
            registration_id: Some(attempted.value.registration_id),
        },
        source: attempted.source,
    }
}

/// Signs the proof for the era of the answer that the password has opened.
fn sign_proof(
    session: &Session,
    attempt: &OpenAttempt,
    attempted: &Attempted,
    keys: &Keys,
) -> Result<Opened> {
    let Checked {
        value: answer,
        source,
    } = attempted;
    let AttemptAnswer {
        registration_id,
        attempt_id,
        era,
        ke2,
        ..
    } = *answer;
    if Some(Bytes(keys.server_public_key)) != session.opaque_public_key() {
        let what = "has another OPAQUE public key than the one in this record";
        return Err(session.tampered(source, what));
    }
    let seed = PROOF_BOX
        .open(&keys.export_key, &registration_id, &answer.proof_box)
        .ok_or_else(|| session.tampered(source, "gave a proof box that does not open"))?;
    let message = crypto::proof_message(session.cluster_id(), &registration_id, era, &attempt_id)?;
    let proof = ProofBody {
        ke1: attempt.ke1,
        era,
        signature: Bytes(sign::sign(&seed, &message)?),
    };
    Ok(Opened {
        registration_id,
        attempt_id,
        era,
        ke2,
        proof_body: json::encode(&proof)?.as_bytes().into(),
    })
}

/// Sends a saved proof until a node returns the wrapped key.
async fn send_proof(
    session: &mut Session,
    opened: &Opened,
    avoid: Vec<usize>,
) -> Result<Checked<ProofAnswer>> {
    let path = format!("/v1/attempts/{}/proof", base64url(&opened.attempt_id));
    let mut request = Request::new("POST", path).with_body(&opened.proof_body);
    request.stage = Stage::Finishes;
    // Two malicious data centers could use each further proof to reset their own guesses.
    let any_node = AnyNode {
        avoid,
        confirmed_by: MAJORITY,
        ..AnyNode::new()
    };
    let answer = any_node.ask(session, &request).await?;
    session.check_with(&answer, &|answer: &ProofAnswer| {
        (answer.registration_id != opened.registration_id)
            .then_some("released another registration's key")
    })
}

/// Decrypts the key that the vault has released, and forgets the attempt.
fn open_key(
    session: &mut Session,
    released: &Checked<ProofAnswer>,
    keys: &Keys,
) -> Result<Recovered> {
    let registration_id = released.value.registration_id;
    let backup_key = WRAPPED_KEY
        .open(
            &keys.export_key,
            &registration_id,
            &released.value.wrapped_key,
        )
        .ok_or_else(|| {
            session.tampered(
                &released.source,
                "released a wrapped key that does not open",
            )
        })?;
    let is_own = session.state.registered == Some(registration_id);
    let digest = crypto::key_digest(&registration_id, &backup_key)?;
    session.state.recovered = (!is_own).then_some(digest);
    session.state.forget_attempts();
    Ok(Recovered {
        backup_key,
        registration_id,
    })
}

/// A login that worked through a further data center confirms a registration.
fn confirm_registration(session: &mut Session, source: &Source) {
    let is_certain =
        source.certified || session.nodes[source.endpoint].endpoint.node == source.node;
    let unconfirmed = &mut session.state.unconfirmed;
    unconfirmed.take_if(|each| is_certain && !each.seats.contains(&source.seat));
}
