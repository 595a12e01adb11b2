//! Uses a proof that an earlier call has signed (docs/protocol/client.md, A saved proof).
//!
//! Until that proof lapses, it is the only one that its password gets (I6). A proof is *late* once
//! the record has a later era. It then still returns the key, but gives no guesses back.

use super::attempt::{open_ke2, saved_for, was_made_with};
use super::failover::try_to_ask;
use super::proof;
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::session::{Checked, Session};
use crate::state::{OpenAttempt, Opened};
use crate::task::Recovered;
use crate::wire::{Ke2, ProofAnswer, RecordAnswer};

const HAS_FINISHED: &str = "This login has finished an interrupted one";
const ALL_ARE_COUNTED: &str = "all guesses are still counted, and the vault may soon destroy \
                               its key. Register the key again if the status confirms that";

/// The wrapped key that the vault has returned for a saved proof of the typed password.
pub(super) struct Released {
    signed: OpenAttempt,
    ke2: Ke2,
    answer: Checked<ProofAnswer>,
    /// Says which guesses that proof has left counted, if any.
    warning: Option<String>,
    /// The call may sign another proof, which would give those guesses back.
    pub needs_new_proof: bool,
}

/// Sends the saved proof if that can help. None means that the call may go on to sign.
///
/// `record` is what one node has just shown, if any has.
pub(super) async fn send(
    session: &mut Session,
    password: &[u8],
    record: Option<&RecordAnswer>,
) -> Result<Option<Released>> {
    let with_proof = |each: &OpenAttempt| Some((each.clone(), each.opened.clone()?));
    // There are several only after volatile calls that ran at the same time.
    let proofs: Vec<_> = session.state.attempts().filter_map(with_proof).collect();
    if let Some((signed, saved)) = proofs
        .iter()
        .find(|(each, _)| was_made_with(each, password))
    {
        return send_own(session, signed.clone(), saved, password, record).await;
    }
    let survives_a_typo = record.is_some_and(|each| each.guesses_remaining > Some(1));
    for (_, saved) in &proofs {
        // It may save the account from a lock. Otherwise it would only report a typo as a login.
        if !(is_late(saved, record) || (saved.notes.has_lapsed && survives_a_typo)) {
            // The answer cannot be opened, so one node could pretend that it has reset the count.
            if let Some(first) = send_unless_refused(session, saved).await? {
                try_to_ask(session, &proof::request(saved), Some(first.source)).await;
            }
        }
    }
    Ok(None)
}

async fn send_own(
    session: &mut Session,
    signed: OpenAttempt,
    saved: &Opened,
    password: &[u8],
    record: Option<&RecordAnswer>,
) -> Result<Option<Released>> {
    if !is_late(saved, record) {
        let is_in_doubt = saved.notes.has_lapsed && record.is_none();
        session.charged = if is_in_doubt {
            Charged::Unknown
        } else {
            Charged::Yes
        };
    }
    let warning = guesses_left_counted(saved, record);
    let (answer, needs_new_proof) = if saved.notes.has_lapsed {
        let Some(accepted) = send_unless_refused(session, saved).await? else {
            return Ok(None);
        };
        session.charged = Charged::No;
        let has_newer_attempt = saved_for(&session.state, password).as_ref() != Some(&signed);
        let may_guess = record.is_none_or(|each| each.guesses_remaining > Some(0));
        (
            accepted,
            has_newer_attempt || (warning.is_some() && may_guess),
        )
    } else {
        (proof::send_or_explain(session, saved).await?, false)
    };
    Ok(Some(Released {
        signed,
        ke2: saved.ke2,
        answer,
        warning,
        needs_new_proof,
    }))
}

/// The call goes on after a refusal, and the answer to its attempt then names the cause.
async fn send_unless_refused(
    session: &mut Session,
    saved: &Opened,
) -> Result<Option<Checked<ProofAnswer>>> {
    use ErrorKind::{SignInRequired, Superseded};
    match proof::send(session, saved).await {
        Err(error) if matches!(error.kind, Superseded | SignInRequired) => Ok(None),
        result => result.map(Some),
    }
}

fn is_late(saved: &Opened, record: Option<&RecordAnswer>) -> bool {
    record.is_some_and(|each| each.era > saved.era)
}

fn guesses_left_counted(saved: &Opened, record: Option<&RecordAnswer>) -> Option<String> {
    let what = match record.map(|each| (each.guesses_remaining.unwrap_or(0), each.limit)) {
        None => "newer guesses may still be counted. The status shows that".into(),
        Some((remaining, limit)) if remaining == limit || !is_late(saved, record) => return None,
        Some((0, _)) => ALL_ARE_COUNTED.into(),
        Some((remaining, limit)) => format!(
            "newer guesses are still counted ({remaining} of {limit} remain). The next login \
             gives them back"
        ),
    };
    Some(format!("{HAS_FINISHED}, so {what}"))
}

/// The key of the lapsed proof, if the new attempt was refused or has not been counted.
///
/// That proof then stands for this typing, so that the app's repeats make no further attempts.
pub(super) async fn fall_back(
    session: &mut Session,
    mut released: Released,
    password: &[u8],
    error: &Error,
) -> Result<Option<Recovered>> {
    let is_uncounted = match error.kind {
        ErrorKind::Exhausted | ErrorKind::SignInRequired => {
            session.is_confirmed_by(session.refused_by)
        }
        ErrorKind::State { .. } | ErrorKind::Unavailable { .. } | ErrorKind::LastGuesses => {
            session.charged == Charged::No
        }
        _ => false,
    };
    if !is_uncounted {
        return Ok(None);
    }
    if let Some(proof) = &mut released.signed.opened {
        proof.notes.has_lapsed = false;
    }
    released.signed.typing.used_at = session.host.date_s();
    session.state.turn_to(released.signed.clone());
    if error.kind == ErrorKind::Exhausted {
        released.warning = Some(format!("{HAS_FINISHED}, so {ALL_ARE_COUNTED}"));
    }
    open_key(session, released, password).await
}

/// The key, or none if the saved attempt is damaged.
pub(super) async fn open_key(
    session: &mut Session,
    released: Released,
    password: &[u8],
) -> Result<Option<Recovered>> {
    let Some(keys) = open_ke2(session, &released.signed, &released.ke2, password).await? else {
        session.state.forget(&released.signed);
        session.charged = Charged::No;
        return Ok(None);
    };
    let recovered = proof::open_key(session, released.signed, &released.answer, &keys)?;
    (session.has_used_saved_proof, session.count_warning) = (true, released.warning);
    Ok(Some(recovered))
}
