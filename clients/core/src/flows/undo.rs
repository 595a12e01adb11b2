//! Brings a deleted key back, for a tenant's backend (deletion.md, Serving an undo).
//!
//! The result is the record afterwards, which shows whether the key is back. It never rests on the
//! word of one node, which could pretend to undo, or say that the key is gone.

use super::failover::AnyNode;
use super::mover::Mover;
use super::record::{self, describe, was_used};
use super::succession::Account;
use crate::bytes::base64url;
use crate::error::{ErrorKind, Result};
use crate::nodes::MAJORITY;
use crate::session::Session;
use crate::task::Status;
use crate::transport::Request;
use crate::wire::{RecordAnswer, Timestamp};

/// Another round follows if the record has changed, or if the nodes disagree.
const ROUNDS: usize = 4;
const REVIVED: &str = "A device has registered a key during the undo. The former key is active again \
                       in the previous vault, so delete it there.";

/// Acts only in the vault to which the account belongs. Keys deleted before `since` stay hidden.
pub(super) async fn undo(account: &mut Account, since: Option<Timestamp>) -> Result<Status> {
    if let Some(old) = &mut account.old {
        let new = &mut account.new;
        let mut mover = Mover { new, old };
        if !was_used(mover.read_new().await?.era) {
            let result = undo_in(mover.enter_old(), since).await;
            let status = mover.leave_old(result).await?;
            // A device may have registered in the current vault meanwhile.
            if !was_used(mover.read_new().await?.era) {
                return Ok(status);
            }
            if status.undone == Some(true) {
                mover.new.host.warn(REVIVED);
            }
        }
    }
    undo_in(&mut account.new, since).await
}

async fn undo_in(session: &mut Session, since: Option<Timestamp>) -> Result<Status> {
    let mut any_node = AnyNode::new();
    let mut shown = vec![record::read(session).await?];
    for round in 0..ROUNDS {
        let mut hidden = shown.iter().filter_map(|it| Some((it.era, it.deleted?)));
        if let Some((era, key)) = hidden.find(|(_, key)| Some(key.deleted_at) >= since) {
            let id = base64url(&key.registration_id[..]);
            let body = format!(r#"{{"era":{era},"registration_id":"{id}"}}"#);
            let request = Request::new("POST", "/v1/record/undo").with_body(body.as_bytes());
            match any_node.ask(session, &request).await {
                Ok(answer) => {
                    if let Some(second) = record::try_to_read(session, Some(answer.source)).await?
                        && second.value.registration_id == Some(key.registration_id)
                        && second.value.undone == Some(true)
                    {
                        return Ok(describe(&session.state, &second.value));
                    }
                    any_node.besides = vec![answer.source.node_and_seat()];
                }
                Err(it) if matches!(it.kind, ErrorKind::Conflict | ErrorKind::NotRegistered) => {}
                Err(error) => return Err(error),
            }
        } else {
            let facts = |it: &&RecordAnswer| (it.registration_id, it.deleted, it.undone);
            let seats = |one: &_| shown.iter().filter(|it| facts(it) == facts(one)).count();
            if let Some(agreed) = shown.iter().find(|it| session.is_confirmed_by(seats(it))) {
                return Ok(describe(&session.state, agreed));
            }
        }
        let count = if round == 0 { 2 } else { MAJORITY };
        shown = record::read_at(session, count.min(session.nodes.len())).await?;
    }
    Err(session.unavailable(Some("gave answers that disagree")))
}
