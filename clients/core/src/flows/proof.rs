//! The proof of the right password: signs it, saves it, and exchanges it for the key.
//!
//! Each signature lets a lying node empty the list of attempts once, at a time of its choice. So
//! this is the only place that signs, and a recovery comes here at most once (I6). The signature is
//! in the state before it is sent, and later calls send the saved one (`saved_proof.rs`).

use quorumvault_protocol::opaque_client::Opened as Keys;
use quorumvault_protocol::sign;

use super::attempt::RightGuess;
use super::failover::AnyNode;
use super::record;
use crate::bytes::{Bytes, base64url};
use crate::crypto::{self, PROOF_BOX, WRAPPED_KEY};
use crate::error::{Charged, ErrorKind, Result};
use crate::json;
use crate::nodes::{MAJORITY, Source};
use crate::session::{Checked, Session};
use crate::state::{OpenAttempt, Opened, ProofNotes};
use crate::task::Recovered;
use crate::transport::{Request, Stage};
use crate::wire::{AttemptAnswer, ProofAnswer, ProofBody, RecordState};

/// Signs the proof, and returns the key. If the vault refuses the proof, it stays in the state.
pub(super) async fn prove(session: &mut Session, right: RightGuess) -> Result<Recovered> {
    let mut attempt = right.attempt.clone();
    attempt.charged = Charged::Yes;
    session.state.attempt = Some(attempt.clone());
    let proof = sign_proof(session, &right)?;
    session.pin(right.answer.value.record_id);
    attempt.opened = Some(proof.clone());
    attempt.typing.used_at = session.host.date_s();
    let mut state = session.state.clone();
    state.forget_attempts(); // this password is right, so the others are wrong
    state.attempt = Some(attempt.clone());
    let otherwise = "The password is right, and its guess was counted. Call again when the state \
                     can be written: that finishes the same attempt";
    session.save(state, otherwise).await?;
    let released = send_or_explain(session, &proof).await?;
    let recovered = open_key(session, attempt, &released, &right.keys)?;
    confirm_registration(session, &right.answer.source);
    Ok(recovered)
}

/// Signs for the era of the answer that the password has opened.
fn sign_proof(session: &Session, right: &RightGuess) -> Result<Opened> {
    let (attempt, keys) = (&right.attempt, &right.keys);
    let (answer, source) = (&right.answer.value, &right.answer.source);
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
    let message = crypto::proof_message(session.cluster_id()?, &registration_id, era, &attempt_id)?;
    let proof = ProofBody {
        ke1: attempt.ke1,
        era,
        signature: Bytes(sign::sign(&seed, &message)?),
    };
    let earlier = attempt.opened.iter().flat_map(|each| &each.notes.endpoints);
    let latest = u8::try_from(source.endpoint).unwrap_or(u8::MAX);
    let others = earlier.copied().filter(|each| *each != latest);
    let notes = ProofNotes {
        endpoints: others.chain([latest]).collect(),
        has_lapsed: false,
    };
    Ok(Opened {
        registration_id,
        attempt_id,
        era,
        ke2,
        proof_body: json::encode(&proof)?.as_bytes().into(),
        notes,
    })
}

/// The request that exchanges a proof for the wrapped key.
pub(super) fn request(proof: &Opened) -> Request {
    let path = format!("/v1/attempts/{}/proof", base64url(&proof.attempt_id));
    let mut request = Request::new("POST", path).with_body(&proof.proof_body);
    request.stage = Stage::Finishes;
    request
}

/// Sends the call's only proof. Nodes refuse it as superseded even if the key is gone.
pub(super) async fn send_or_explain(
    session: &mut Session,
    proof: &Opened,
) -> Result<Checked<ProofAnswer>> {
    let refusal = match send(session, proof).await {
        Err(error) if error.kind == ErrorKind::Superseded => error,
        result => return result,
    };
    let records = record::read_at_two(session).await?;
    let all_show = |state| !records.is_empty() && records.iter().all(|each| each.state == state);
    let cause = if all_show(RecordState::Locked) {
        ErrorKind::Locked.error("the key is gone for ever. Next: register a new one")
    } else if all_show(RecordState::None) {
        ErrorKind::NotRegistered.error("the account has no key any more. Next: register first")
    } else {
        return Err(refusal);
    };
    if session.is_confirmed_by(records.len()) {
        session.forget_attempts();
    }
    Err(cause)
}

/// Sends a proof until a node returns the wrapped key. Two lying nodes cannot prevent that.
pub(super) async fn send(session: &mut Session, proof: &Opened) -> Result<Checked<ProofAnswer>> {
    let (mut any_node, request) = (AnyNode::new(), request(proof));
    any_node.confirmed_by = MAJORITY;
    let answer = any_node.ask(session, &request).await.map_err(|error| {
        use ErrorKind::{Conflict, Exhausted, Locked, NotRegistered, Tampered};
        match error.kind {
            // A bad signature means that a node has answered with another account's registration.
            Conflict | Exhausted | Locked | NotRegistered | Tampered => ErrorKind::Superseded
                .error("the vault has refused the proof. Next: type the password again"),
            _ => error,
        }
    })?;
    session.check_with(&answer, &|answer: &ProofAnswer| {
        (answer.registration_id != proof.registration_id)
            .then_some("released another registration's key")
    })
}

/// Decrypts the key. The proof stays in the state until the app has the result of the call.
pub(super) fn open_key(
    session: &mut Session,
    signed: OpenAttempt,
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
    session.state.recovered = Some(digest);
    session.state.recovered_from = (!is_own).then_some(registration_id);
    session.account.registration_id = Some(registration_id);
    session.forget_attempts();
    session.state.attempt = Some(signed);
    Ok(Recovered {
        backup_key,
        registration_id,
    })
}

/// A login that worked through a further data center confirms a registration.
fn confirm_registration(session: &mut Session, source: &Source) {
    let pinned = &session.nodes[source.endpoint].endpoint;
    let is_certain =
        source.certified || (pinned.node, pinned.seat) == (Some(source.node), source.seat);
    if let Some(seat) = source.seat.filter(|_| is_certain) {
        let unconfirmed = &mut session.state.unconfirmed;
        unconfirmed.take_if(|each| !each.seats.contains(&seat));
    }
}
