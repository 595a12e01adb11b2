//! Reads the record as three data centers show it, for decisions that no single node may make.
//!
//! One such decision is that the vault was restored. A client that has saved a receipt of a higher
//! restore epoch refuses all nodes with a lower one, so one false receipt would cut it off.

use super::discovery::discover;
use super::failover::Seats;
use crate::error::Result;
use crate::host::Millis;
use crate::nodes::MAJORITY;
use crate::session::Session;
use crate::state::Restore;
use crate::transport::Request;
use crate::wire::RecordAnswer;

/// Honest nodes disagree, too, if the record changes between their answers.
const REPEATS: u32 = 3;
/// On an ordinary link, a call that has its result waits no longer to confirm a restore.
const CONFIRM_MS: Millis = 3_000;

/// The record on whose state, era and registration `count` data centers agree.
pub(super) async fn agreed_record(session: &mut Session, count: usize) -> Result<RecordAnswer> {
    discover(session, count).await?;
    for repeat in 0..=REPEATS {
        let mut seats = Seats::new(count);
        seats.confirmed_by = count;
        if repeat > 0 {
            (seats.count, seats.rounds) = (session.nodes.len(), Some(2));
        }
        let request = Request::get_record();
        let answers = seats
            .ask::<RecordAnswer>(session, &request, &|_| None)
            .await?;
        let records = || answers.iter().map(|answer| answer.value);
        let agreed = records()
            .filter(|one| records().filter(|other| agree(one, other)).count() >= count)
            .min_by_key(|record| record.receipt.index);
        if let Some(record) = agreed {
            accept_restore(session, &record);
            return Ok(record);
        }
    }
    Err(session.unavailable(Some("gave answers that disagree")))
}

/// Asks the other data centers if a node has shown a higher restore epoch during this call.
pub(super) async fn confirm_restore(session: &mut Session) {
    if session.restore_claimed {
        let _limit = session.host.limit(session.pace.scaled(CONFIRM_MS));
        // After a failure, the next call asks again.
        agreed_record(session, MAJORITY.min(session.nodes.len()))
            .await
            .ok();
        session.restore_claimed = false;
    }
}

fn agree(one: &RecordAnswer, other: &RecordAnswer) -> bool {
    let facts = |record: &RecordAnswer| {
        (
            record.state,
            record.era,
            record.registration_id,
            record.guesses_remaining,
            record.limit,
            record.receipt.restore_epoch,
            record.receipt.version,
        )
    };
    // A node whose HSM is away shows no content, and so contradicts none.
    facts(one) == facts(other) && (other.content.is_none() || other.content == one.content)
}

fn accept_restore(session: &mut Session, record: &RecordAnswer) {
    session.restore_claimed = false;
    let (known, epoch) = (session.state.receipt(), record.receipt.restore_epoch);
    if known.is_some_and(|known| epoch > known.restore_epoch) {
        session.state.set_receipt(record.receipt);
        session.state.restore = Some(Restore {
            registration_id: record.registration_id,
        });
        session.host.warn(format!(
            "The vault was restored from a backup (restore {epoch}). A password or key that was \
             set after that backup is no longer in it."
        ));
    }
}
