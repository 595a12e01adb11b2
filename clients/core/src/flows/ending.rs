//! The end of every call: completes its error, and saves what it has learned.

use super::{agreement, record};
use crate::error::{ErrorKind, Result};
use crate::session::Session;

/// Ends the work at one vault: saves what was learned, and says in the error what the call cost.
pub(super) async fn end<T>(session: &mut Session, mut result: Result<T>) -> Result<T> {
    if let Err(error) = &mut result {
        error.charged = error.charged.max(session.charged);
        error.node = error.node.or(session.last_node);
        error.request_id = Some(session.request_id().into());
        if matches!(error.kind, ErrorKind::State { .. }) {
            return result;
        }
        if error.kind == ErrorKind::Tampered && session.other_account_claimed {
            error.other_account = record::is_of_other_account(session).await;
        }
    }
    agreement::confirm_restore(session).await;
    if matches!(&result, Err(error) if error.kind == ErrorKind::Tampered) {
        session.distrust_descriptions();
    }
    if session.has_unsaved_changes() {
        // A failure here must not hide the outcome; the next call can go on from the older state.
        let otherwise = "The result of the call holds; the state does not know it yet";
        if let Err(error) = session.save(session.state.clone(), otherwise).await {
            session.host.warn(&error.message);
        }
    }
    result
}
