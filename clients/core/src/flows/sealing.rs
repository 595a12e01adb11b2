//! The first half of a registration, which leaves nothing in the vault.
//!
//! Three data centers evaluate the same blinded password, and must answer the same (`start`). The
//! client then derives the keys and seals the backup key. The caller saves the finished requests
//! before it sends them.

use quorumvault_protocol::opaque_client::{self, Ksf};
use quorumvault_protocol::sign::{self, SEED_BYTES};

use super::discovery::discover_and_send;
use super::failover::{Seats, next_response};
use super::record;
use super::round::{End, Round};
use super::start::{preview, start};
use crate::bytes::{Bytes, Id};
use crate::crypto::{self, PROOF_BOX, WRAPPED_KEY};
use crate::device::{self, EarlyStretch};
use crate::error::{Error, ErrorKind, Result};
use crate::json;
use crate::nodes::MAJORITY;
use crate::session::{Session, Verdict};
use crate::state::{OpenRegistration, State};
use crate::task::{Replace, Status};
use crate::transport::{Request, Stage};
use crate::wire::{ActivationBody, RegistrationBody, StartAnswer, StartBody};

/// What must hold for the record, or nothing is sealed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// Its active key, if it has one, may be replaced.
    MayReplace(Replace),
    /// The account never had a key in this vault.
    NeverUsed,
}

impl Condition {
    /// Whether the record must be read after a start in this era.
    fn needs_read(self, state: &State, era: u64) -> bool {
        match self {
            Self::MayReplace(replace) if record::was_used(era) => replace != Replace::Any,
            // An unused era shows that there is no key, unless the vault has gone back in time.
            Self::MayReplace(_) => state.receipt().is_some(),
            Self::NeverUsed => false, // the caller has just read it
        }
    }
}

pub(super) fn refuse_unfinished(state: &State) -> Result<()> {
    if !state.has_open_registration() {
        return Ok(());
    }
    Err(ErrorKind::Unfinished.error(
        "the state holds an interrupted registration: resume it (its key is then active; recover \
         shows it) or abandon it",
    ))
}

/// Refuses to destroy a key that the caller has not given up.
pub(super) fn check_replaceable(
    state: &State,
    active: &Status,
    key: &[u8],
    replace: Replace,
) -> Result<()> {
    let Some(id) = active.registration_id else {
        return Ok(());
    };
    let is_same = [state.recovered, state.sealed].contains(&Some(crypto::key_digest(&id, key)?));
    let is_own = is_same || active.mine || active.abandoned_is_active;
    // One node may have answered the recovery with the key of another account.
    let is_in_doubt = state.is_unconfirmed_key(key) && state.recovered_from != Some(id);
    match replace {
        Replace::Any => Ok(()),
        Replace::Same if is_same && !is_in_doubt => Ok(()),
        Replace::Own if is_own && !is_in_doubt => Ok(()),
        _ => Err(already_registered(id)),
    }
}

pub(super) fn already_registered(registration_id: Id) -> Error {
    ErrorKind::AlreadyRegistered { registration_id }.error(
        "the vault already keeps a key for this account; nothing was changed. Recover that key \
         with its password, or ask to replace it, which destroys it and makes its backups \
         unreadable",
    )
}

/// Makes the requests of a registration. Also returns the endpoints that may get the activation
/// with the PUT: all three of the start, or none.
pub(super) async fn seal(
    session: &mut Session,
    password: &[u8],
    key: &[u8],
    condition: Condition,
) -> Result<(OpenRegistration, Vec<usize>)> {
    refuse_unfinished(&session.state)?;
    let seed = crypto::random::<SEED_BYTES>()?;
    let blinded = opaque_client::registration_start(password)?;
    let body = StartBody {
        request: Bytes(blinded.message),
        proof_key: Bytes(sign::public_key(&*seed)?),
    };
    let mut request =
        Request::new("POST", "/v1/registrations").with_body(json::encode(&body)?.as_bytes());
    request.stage = Stage::Begins;
    let mut starts = Round::new(session, &request);
    discover_and_send(session, MAJORITY, Some(&mut starts)).await?;
    // Argon2id begins at the first answer.
    let oprf_output =
        |response: &[u8]| opaque_client::oprf_output(&*blinded.state, password, response);
    let candidates = |session: &Session| session.nodes.one_per_seat(session.host.now(), &[]);
    let first = next_response(session, &mut starts, &candidates, MAJORITY, End::Patience).await?;
    let mut early = None;
    if let Some(Verdict::Answer(answer)) = &first
        && let Some(StartAnswer { response, .. }) = preview(session, &body, answer)
    {
        let input = oprf_output(&response).ok();
        early = input.map(|input| (response, EarlyStretch::start(&session.host, &input)));
    }
    starts.put_back(first);
    let mut seats = Seats::new(MAJORITY);
    seats.ahead = Some(starts);
    let start = start(session, &body, &request, seats).await?;
    // The start has fixed the era, so a key that is activated after these checks makes ours stale.
    let StartAnswer { era, response, .. } = start.answer;
    if condition == Condition::NeverUsed && record::was_used(era) {
        return Err(ErrorKind::Conflict
            .error("another device has just registered in the new vault; start the call again"));
    }
    let may_replace_any = condition == Condition::MayReplace(Replace::Any);
    let readers = 1 + usize::from(session.state.is_unconfirmed_key(key) && !may_replace_any);
    let statuses = if condition.needs_read(&session.state, era) {
        record::status_at(session, readers).await?
    } else {
        Vec::new()
    };
    let no_element = || ErrorKind::Tampered.error("the vault's registration response is malformed");
    let ksf = Ksf::Stretched(match early {
        Some((expected, run)) if expected == response => run.finish(&session.host).await?,
        other => {
            if let Some((_, run)) = other {
                run.discard(&session.host).await?;
            }
            let input = oprf_output(&response).map_err(|_| no_element())?;
            device::stretch_in(&session.host, &input).await?
        }
    });
    let keys = opaque_client::registration_finish(&*blinded.state, password, &response, ksf)
        .map_err(|_| no_element())?;
    if let Condition::MayReplace(replace) = condition {
        for active in statuses {
            check_replaceable(&session.state, &active, key, replace)?;
        }
    }
    if session.state.is_unconfirmed_key(key) {
        session.state.recovered_from = None; // it is confirmed, or may replace any key
    }
    session.pin(start.answer.record_id);
    let id = start.answer.registration_id;
    session.state.sealed = Some(crypto::key_digest(&id, key)?);
    let put = RegistrationBody {
        request: body.request,
        proof_key: body.proof_key,
        era,
        record: Bytes(keys.record),
        proof_box: PROOF_BOX.seal(&keys.export_key, &id, &*seed)?,
        wrapped_key: WRAPPED_KEY.seal(&keys.export_key, &id, key)?,
        signature: None,
        confirm: false,
    };
    let message = crypto::activation_message(session.cluster_id()?, &id)?;
    let signature = Bytes(sign::sign(&*seed, &message)?);
    let requests = OpenRegistration {
        registration_id: id,
        content: crypto::content(&id, &put)?,
        put_body: json::encode(&put)?.as_bytes().into(),
        activation_body: json::encode(&ActivationBody { signature })?
            .as_bytes()
            .into(),
        seats: start.seats,
        verified: start.verified,
    };
    let is_first = start.can_activate && !record::was_used(era);
    Ok((
        requests,
        if is_first {
            start.endpoints
        } else {
            Vec::new()
        },
    ))
}
