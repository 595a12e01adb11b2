//! Reads and deletes the account's record.

use super::agreement::confirm_restore;
use super::discovery::{self, discover};
use super::failover::{AnyNode, Seats, ask, try_to_ask};
use super::round::{End, Round};
use super::upload;
use crate::bytes::Id;
use crate::error::{ErrorKind, Result, UnavailableReason};
use crate::nodes::Source;
use crate::phase::Phase;
use crate::session::{Answer, Checked, Session, Verdict};
use crate::state::{Restore, State};
use crate::task::Status;
use crate::transport::Request;
use crate::wire::{DeletionAnswer, RecordAnswer, RecordState, RegistrationState};

/// A restore adds a multiple of this to every era, also to that of an account without a record.
const ERAS_PER_EPOCH: u64 = 1 << 40;
const OTHER_REGISTRATION: &str = "the account has another registration now; read its status again";

/// Whether a record with this era ever had a key, or was deleted.
pub(super) fn was_used(era: u64) -> bool {
    !era.is_multiple_of(ERAS_PER_EPOCH)
}

/// Reads the record at the nearest node.
pub(super) async fn status(session: &mut Session) -> Result<Status> {
    let record = read(session).await?;
    Ok(describe(&session.state, &record))
}

/// As `status`, but returns the record as the node has shown it.
pub(super) async fn read(session: &mut Session) -> Result<RecordAnswer> {
    discover(session, 1).await?;
    let answer = ask(session, &Request::get_record()).await?;
    let mut record: RecordAnswer = session.check(&answer)?.value;
    if unfinished_ones(&session.state, &record) != (false, false) {
        record = compare_content(session).await?;
    }
    session.account.has_read_record = true;
    confirm_restore(session).await;
    Ok(record)
}

/// A status whose state and registration two data centers show. A majority settles a dispute.
///
/// Unless the second one is `required`, its silence only sets `was_missed`, and gives a warning.
#[cfg(not(target_family = "wasm"))]
pub(super) async fn confirmed_status(
    session: &mut Session,
    required: bool,
    was_missed: &mut bool,
) -> Result<Status> {
    use {super::agreement::agreed_record, crate::nodes::MAJORITY};

    let first = status(session).await?;
    let is_own = first.mine
        || (first.registration_id.is_some()
            && first.registration_id == session.state.recovered_from);
    if *was_missed && is_own {
        return Ok(first); // any other status would leave the key in the vault
    }
    let shown = if required {
        read_at(session, session.nodes.len().min(2)).await?
    } else {
        read_at_two(session).await?
    };
    let facts = (first.state, first.registration_id);
    if shown
        .iter()
        .any(|each| (each.state, each.registration_id) != facts)
    {
        let agreed = agreed_record(session, MAJORITY.min(session.nodes.len())).await?;
        let agreed = describe(&session.state, &agreed);
        return with_content_compared(session, agreed).await;
    }
    if shown.len() < 2 {
        let warning = "No second data center has confirmed which key the vault has, if any";
        session.host.warn(warning);
        *was_missed = true;
    }
    Ok(first)
}

/// Checks a majority's status as `status` does: nodes without their HSMs agree on any content.
pub(super) async fn with_content_compared(
    session: &mut Session,
    mut agreed: Status,
) -> Result<Status> {
    let saved = session.state.registration.as_ref();
    let is_open = saved.is_some_and(|each| Some(each.registration_id) == agreed.registration_id);
    if agreed.abandoned_is_active || (agreed.mine && is_open) {
        let record = compare_content(session).await?;
        if unfinished_ones(&session.state, &record) == (false, false) {
            (agreed.mine, agreed.abandoned_is_active) = (false, false);
        }
    }
    Ok(agreed)
}

/// A record without our unfinished registration, or one whose content two data centers show.
async fn compare_content(session: &mut Session) -> Result<RecordAnswer> {
    let needed = session.nodes.len().min(2);
    for count in needed..=session.nodes.len() {
        let mut seats = Seats::new(count);
        seats.confirmed_by = needed;
        let request = Request::get_record();
        let answers = seats
            .ask::<RecordAnswer>(session, &request, &|_| None)
            .await?;
        let records = || answers.iter().map(|each| each.value);
        let other = records().find(|each| unfinished_ones(&session.state, each) == (false, false));
        let mut shown = records().filter(|each| each.content.is_some());
        if let Some(record) = other.or(shown.nth(needed - 1)) {
            return Ok(record);
        }
    }
    let kind = ErrorKind::Unavailable {
        reason: UnavailableReason::HsmUnavailable,
        retry_after_ms: None,
    };
    Err(kind.error(
        "too few nodes can show what the vault keeps, because their HSMs are away. Try again",
    ))
}

/// The record at so many data centers.
pub(super) async fn status_at(session: &mut Session, count: usize) -> Result<Vec<Status>> {
    let records = read_at(session, count).await?;
    confirm_restore(session).await;
    Ok(records
        .iter()
        .map(|each| describe(&session.state, each))
        .collect())
}

pub(super) async fn read_at(session: &mut Session, count: usize) -> Result<Vec<RecordAnswer>> {
    let mut seats = Seats::new(count);
    seats.confirmed_by = 2;
    let answers: Vec<Checked<RecordAnswer>> = seats
        .ask(session, &Request::get_record(), &|_| None)
        .await?;
    Ok(answers.iter().map(|each| each.value).collect())
}

/// The record at two data centers, or at fewer if no more answer.
pub(super) async fn read_at_two(session: &mut Session) -> Result<Vec<RecordAnswer>> {
    let (mut records, mut besides) = (Vec::new(), None);
    while records.len() < 2 {
        let Some(answer) = try_to_read(session, besides).await? else {
            break;
        };
        records.push(answer.value);
        besides = Some(answer.source);
    }
    Ok(records)
}

pub(super) async fn try_to_read(
    session: &mut Session,
    besides: Option<Source>,
) -> Result<Option<Checked<RecordAnswer>>> {
    let answer = try_to_ask(session, &Request::get_record(), besides).await;
    answer.map(|answer| session.check(&answer)).transpose()
}

/// Finds another account's state or a rollback by a read, before a guess would pay for that.
///
/// A new device has nothing to compare. Silence and refusals are left for the attempt to handle.
pub(super) async fn check_state(session: &mut Session) -> Result<Option<RecordAnswer>> {
    let has_unchecked_receipt =
        session.state.receipt().is_some() && !session.account.has_read_record;
    if session.state.pins.record_id.is_none() && !has_unchecked_receipt {
        return Ok(None);
    }
    let mut nearest = session.ready();
    nearest.truncate(2);
    if let Some(answer) = read_quickly(session, &nearest).await? {
        return Ok(Some(session.check(&answer)?.value));
    }
    // Under overload the read must queue. A saved attempt must not wait behind it.
    if session.phase() == Phase::Waiting && session.state.attempts().next().is_none() {
        let answer = ask(session, &Request::get_record()).await?;
        return Ok(Some(session.check(&answer)?.value));
    }
    Ok(None)
}

/// Whether two data centers answer for another record than that of the state.
///
/// An app may remove the state of another account, so one node's word is not enough.
pub(super) async fn is_of_other_account(session: &mut Session) -> bool {
    let mut first: Option<Source> = None;
    for endpoint in session.ready() {
        let Ok(Some(answer)) = read_quickly(session, &[endpoint]).await else {
            continue;
        };
        session.other_account_claimed = false;
        if session.check::<RecordAnswer>(&answer).is_ok() || !session.other_account_claimed {
            return false;
        }
        let first = first.get_or_insert(answer.source);
        if session.nodes.len() == 1 || first.is_independent_of(&answer.source) {
            return true;
        }
    }
    false
}

/// The record at one of these nodes, within one round and a third of the call's time.
async fn read_quickly(session: &mut Session, endpoints: &[usize]) -> Result<Option<Answer>> {
    if session.phase() == Phase::Waiting {
        return Ok(None);
    }
    let mut round = Round::new(session, &Request::get_record());
    round.send(session, endpoints, 1).await?; // the wait for the token does not count
    let end = End::By(session.host.now() + session.host.time_left() / 3);
    let answer = loop {
        match round.next(session, endpoints, 1, end).await? {
            Some(Verdict::Answer(answer)) => break Some(answer),
            Some(_) => discovery::describe(session, 1).await?, // if the node has refused the pins
            None => break None,
        }
        if session.phase() == Phase::Waiting {
            break None;
        }
    };
    round.close(session);
    Ok(answer)
}

/// Whether the open registration is active, and whether the abandoned one is.
///
/// A lying node may have stored other data under such an id, because nobody has compared it.
fn unfinished_ones(state: &State, record: &RecordAnswer) -> (bool, bool) {
    let is_active = |id: Option<Id>, content: Option<Id>| {
        let is_other = content
            .zip(record.content)
            .is_some_and(|(ours, kept)| ours != kept);
        id.is_some() && id == record.registration_id && !is_other
    };
    let saved = state.registration.as_ref();
    (
        saved.is_some_and(|each| is_active(Some(each.registration_id), Some(each.content))),
        is_active(state.abandoned, state.abandoned_content),
    )
}

/// What a record means to the client with this state.
pub(super) fn describe(state: &State, record: &RecordAnswer) -> Status {
    let registration_id = record.registration_id;
    let is_active = |id: Option<Id>| id.is_some() && id == registration_id;
    let (open_is_active, abandoned_is_active) = unfinished_ones(state, record);
    let moved = state.moving.as_ref().filter(|each| is_active(each.copy));
    Status {
        state: record.state,
        registration_id,
        pending: record.pending.map(|pending| pending.registration_id),
        era: record.era,
        guesses_remaining: record.guesses_remaining,
        limit: record.limit,
        receipt: record.receipt,
        mine: is_active(state.registered) || open_is_active,
        restored: state.restore == Some(Restore { registration_id }),
        moving: None,
        moved_from: moved.and_then(|each| each.source),
        unfinished_registration: state.has_open_registration(),
        abandoned_is_active,
        #[cfg(not(target_family = "wasm"))]
        record_id: record.record_id,
        #[cfg(not(target_family = "wasm"))]
        deleted: record.deleted,
        #[cfg(not(target_family = "wasm"))]
        undone: record.undone,
    }
}

/// What a deletion asks of the vault (client.md, A final deletion).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Deletion {
    /// The vault may hide the key, so that the tenant's backend can bring it back.
    Ordinary,
    /// The vault erases the key, even if it is hidden.
    Final,
    /// The key is in the new vault. The nodes make this deletion final, and their event says why.
    Moved,
}

/// Deletes the record, unless `only` names another registration.
pub(super) async fn delete(
    session: &mut Session,
    only: Option<Id>,
    deletion: Deletion,
) -> Result<()> {
    let now = status(session).await?;
    require_named(&session.state, &now, only, deletion)?;
    erase(session, &now, deletion, true).await.map(drop)
}

/// Refuses to delete another registration than `only`. An empty record may hide that one.
pub(super) fn require_named(
    state: &State,
    now: &Status,
    only: Option<Id>,
    deletion: Deletion,
) -> Result<()> {
    let is_empty = now.state == RecordState::None && is_unfinished_or_none(state, now.pending);
    if only.is_none() || only == now.registration_id || (deletion == Deletion::Final && is_empty) {
        return Ok(());
    }
    Err(ErrorKind::Conflict.error(OTHER_REGISTRATION))
}

/// False for any registration but one that this device has begun and not finished.
fn is_unfinished_or_none(state: &State, id: Option<Id>) -> bool {
    let open = state.registration.as_ref().map(|each| each.registration_id);
    [None, open, state.abandoned].contains(&id)
}

/// Deletes the record as it was `seen`. Its era makes the request safe to repeat.
///
/// Returns the endpoint that answered. A caller needs no `confirm` if it reads the record at
/// several data centers afterwards, and the deletion is not final.
pub(super) async fn erase(
    session: &mut Session,
    seen: &Status,
    deletion: Deletion,
    confirm: bool,
) -> Result<usize> {
    if let Some(saved) = session
        .state
        .registration
        .clone()
        .filter(|_| !was_used(seen.era))
    {
        // A PUT with the signature may still be on its way. Only the end of the era stops it, and
        // the deletion of an empty record ends none. One node could pretend to store it.
        match upload::store(session, &saved).await {
            Err(error) if error.kind == ErrorKind::Conflict => {}
            stored_at => {
                let put = upload::request_for(&saved, RegistrationState::Pending);
                try_to_ask(session, &put, Some(stored_at?)).await;
            }
        }
    }
    let sent = send_deletion(session, seen, deletion, confirm).await;
    let source = sent.map_err(|error| match error.kind {
        ErrorKind::Unavailable { .. } => error.and("The key may have been deleted"),
        _ => error,
    })?;
    session.forget_attempts();
    let state = &mut session.state;
    (state.registration, state.unconfirmed, state.sealed) = (None, None, None);
    (state.registered, state.recovered, state.recovered_from) = (None, None, None);
    Ok(source.endpoint)
}

/// One node can pretend to delete, so a second data center may have to delete too.
async fn send_deletion(
    session: &mut Session,
    seen: &Status,
    deletion: Deletion,
    mut confirm: bool,
) -> Result<Source> {
    let (mut any_node, mut era) = (AnyNode::new(), seen.era);
    let reason = if deletion == Deletion::Moved {
        "&reason=moved"
    } else {
        ""
    };
    loop {
        let mut request = Request::new("DELETE", format!("/v1/record?era={era}{reason}"));
        request.is_final = deletion == Deletion::Final;
        let answer = any_node.ask(session, &request).await?;
        session.check_with(&answer, &|done: &DeletionAnswer| {
            (done.state != RecordState::None).then_some("says that the deleted key is still there")
        })?;
        if !confirm {
            return Ok(answer.source);
        }
        match era_to_repeat(session, answer.source, seen, deletion).await? {
            Some(next) => era = next,
            None => return Ok(answer.source),
        }
        (any_node.besides, confirm) = (vec![answer.source.node_and_seat()], false);
    }
}

/// Reads the record at another data center, and returns the era for a second DELETE, if any.
async fn era_to_repeat(
    session: &mut Session,
    deleted_at: Source,
    seen: &Status,
    deletion: Deletion,
) -> Result<Option<u64>> {
    let Some(Checked { value: second, .. }) = try_to_read(session, Some(deleted_at)).await? else {
        let warning = "No second data center has confirmed the deletion. Delete again to be sure";
        session.host.warn(warning);
        return Ok(None);
    };
    if second.era < seen.era {
        let what = "two data centers disagree on the era of the record; delete again";
        return Err(ErrorKind::Conflict.error(what));
    }
    let pending = second.pending.map(|each| each.registration_id);
    if deletion != Deletion::Final {
        return Ok((second.state != RecordState::None || pending.is_some()).then_some(seen.era));
    }
    // The first node may only have hidden the key. The new era would not protect a newer key.
    let is_known = |id, seen| id == seen || is_unfinished_or_none(&session.state, id);
    if is_known(second.registration_id, seen.registration_id) && is_known(pending, seen.pending) {
        return Ok(Some(second.era));
    }
    session.nodes.ask_last(deleted_at.endpoint); // it may have concealed that registration
    Err(ErrorKind::Conflict.error(OTHER_REGISTRATION))
}
