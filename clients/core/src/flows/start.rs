//! The start of a registration: three data centers evaluate the blinded password.
//!
//! Whoever chooses the OPRF key of a registration can guess its password offline, so the client
//! must know that the evaluation is the vault's. A client with the seats' signing keys computes it
//! again from three signed shares (docs/spec/crypto.md, Signed shares). A client without them can
//! only compare the answers of three data centers, and relies on TLS to tell it who gave them.

use quorumvault_protocol::dleq::{Binding, Proven};
use quorumvault_protocol::signed_share;

use super::failover::Seats;
use crate::bytes::Id;
use crate::crypto;
use crate::error::{Error, ErrorKind, Result};
use crate::json;
use crate::nodes::{MAJORITY, Source};
use crate::session::{Answer, Checked, Objection, Session};
use crate::transport::Request;
use crate::wire::{StartAnswer, StartBody};

/// Rounds in which a further data center is sought.
const FURTHER_ROUNDS: u32 = 2;

/// The three answers to the start of a registration, which all agree.
pub(super) struct Start {
    pub answer: StartAnswer,
    pub seats: Vec<u64>,
    pub verified: bool,
    /// Those that gave the answers, the quickest first.
    pub endpoints: Vec<usize>,
    pub can_activate: bool,
}

impl Start {
    fn of(answers: &[Checked<StartAnswer>]) -> Option<Self> {
        Some(Self {
            answer: answers.first()?.value,
            seats: answers.iter().filter_map(|each| each.source.seat).collect(),
            verified: answers.iter().all(|each| each.value.verified),
            endpoints: answers.iter().map(|each| each.source.endpoint).collect(),
            can_activate: answers.iter().all(|each| each.value.can_activate),
        })
    }
}

/// Has three data centers evaluate the blinded password; asks once more if the era has changed.
pub(super) async fn start(
    session: &mut Session,
    body: &StartBody,
    request: &Request,
    ahead: Seats,
) -> Result<Start> {
    let public_key = session.opaque_public_key();
    let objection = |answer: &StartAnswer| objection(body, public_key, answer);
    for seats in [ahead, Seats::new(MAJORITY)] {
        let start = match session.signing_keys() {
            None => compared(&seats.ask(session, request, &objection).await?)?,
            Some(keys) => {
                let check = ShareCheck {
                    keys,
                    blinded: body.request,
                    objection: &objection,
                };
                signed(session, request, seats, &check).await?
            }
        };
        if let Some(start) = start {
            return Ok(start);
        }
    }
    Err(ErrorKind::Conflict
        .error("the record kept changing while the registration started; try again"))
}

/// One node's answer, if it is plausible. It may decide only which work begins early.
pub(super) fn preview(session: &Session, body: &StartBody, answer: &Answer) -> Option<StartAnswer> {
    let answer = json::decode(answer.body.as_bytes()).ok()?;
    objection(body, session.opaque_public_key(), &answer)
        .is_none()
        .then_some(answer)
}

fn objection(
    body: &StartBody,
    public_key: Option<Id>,
    answer: &StartAnswer,
) -> Option<&'static str> {
    let id = crypto::registration_id(&answer.record_id, answer.era, body);
    if id != Ok(answer.registration_id) {
        return Some("gave a registration id that does not match the request");
    }
    let is_expected = public_key.is_some_and(|key| answer.response.ends_with(&key));
    (!is_expected).then_some("answered with another OPAQUE public key")
}

/// Without signing keys, the first three answers must agree. None if their eras differ.
fn compared(answers: &[Checked<StartAnswer>]) -> Result<Option<Start>> {
    if differ(answers, |answer| answer.record_id) {
        return Err(
            ErrorKind::Tampered.error("three data centers name different records for this account")
        );
    }
    if differ(answers, |answer| answer.era) {
        return Ok(None);
    }
    if differ(answers, |answer| answer.response) {
        return Err(ErrorKind::Tampered.error(
            "three data centers evaluated the same registration differently; nothing was registered",
        ));
    }
    Ok(Start::of(answers))
}

fn differ<T: PartialEq>(answers: &[Checked<StartAnswer>], field: fn(&StartAnswer) -> T) -> bool {
    answers
        .windows(2)
        .any(|pair| field(&pair[0].value) != field(&pair[1].value))
}

/// What an answer with a signed share is checked against.
struct ShareCheck<'a> {
    keys: Vec<Id>,
    blinded: Id,
    objection: Objection<'a, StartAnswer>,
}

impl ShareCheck<'_> {
    fn read(&self, session: &mut Session, answer: &Answer) -> Result<Checked<StartAnswer>> {
        let start = session.check_with(answer, self.objection)?;
        let keys: Vec<&[u8]> = self.keys.iter().map(|key| &**key).collect();
        let cluster_id = session.cluster_id()?;
        let binding = Binding {
            cluster_id: &cluster_id.0,
            registration_id: &start.value.registration_id,
            seat: seat_of(&start.source),
        };
        let signed = start.value.share.map(|share| {
            let proven = Proven {
                share: share.element.0,
                point: share.point.0,
                proof: share.proof.0,
            };
            (proven, share.signature)
        });
        let signed = signed
            .as_ref()
            .map(|(proven, signature)| (proven, &**signature));
        match signed_share::flaw(&keys, binding, &self.blinded, signed) {
            Some(flaw) => Err(session.tampered(&start.source, &flaw)),
            None => Ok(start),
        }
    }
}

/// A number that is too large becomes 0, which is no seat.
fn seat_of(source: &Source) -> u8 {
    u8::try_from(source.seat.unwrap_or(0)).unwrap_or(0)
}

/// Asks three seats, and then others, until three agree. None if the eras differ.
///
/// A seat whose answer is wrong in any way is not counted, so one liar cannot stop the call.
async fn signed(
    session: &mut Session,
    request: &Request,
    mut seats: Seats,
    check: &ShareCheck<'_>,
) -> Result<Option<Start>> {
    let (mut starts, mut flaws) = (Vec::new(), Vec::new());
    seats.confirmed_by = 2;
    let retry_times: Vec<_> = session.nodes.iter().map(|node| node.retry_at).collect();
    loop {
        let mut read = |session: &mut Session, answer: &Answer| {
            match check.read(session, answer) {
                Ok(start) => starts.push(start),
                Err(error) => {
                    flaws.push(error.message.clone());
                    leave_out(session, &answer.source, &error);
                }
            }
            Ok(())
        };
        let answered = seats.poll(session, request, &mut read).await?;
        if let Some(positions) = agreeing(&starts) {
            let agreed = starts[positions[0]].value;
            for (position, Checked { value, source }) in starts.iter().enumerate() {
                // An honest node names another era if the record changes between the answers.
                let has_changed = value.record_id == agreed.record_id && value.era != agreed.era;
                if !positions.contains(&position) && !has_changed {
                    let flaw = session.tampered(source, "disagrees with three other data centers");
                    leave_out(session, source, &flaw);
                }
            }
            return Ok(Start::of(&positions.map(|position| starts[position])));
        }
        // A node that was busy may yet answer, so it is worth the rest of the call's time.
        let now_retry_times = session.nodes.iter().map(|node| node.retry_at);
        let was_any_busy = !now_retry_times.eq(retry_times.iter().copied());
        if answered >= check.keys.len() {
            break;
        } else if answered >= seats.count {
            (seats.count, seats.rounds) = (answered + 1, Some(FURTHER_ROUNDS));
        } else if was_any_busy && !eras_differ(&starts) {
            seats.rounds = None;
        } else {
            break;
        }
    }
    if eras_differ(&starts) {
        return Ok(None);
    }
    if starts.len() >= MAJORITY {
        flaws.push("The signed shares do not combine to the evaluation that came with them".into());
    }
    Err(ErrorKind::Tampered.error(format!(
        "no three data centers proved the same start of the registration; nothing was registered. \
         {}",
        flaws.join(". ")
    )))
}

/// Reports what is wrong with a node's answer, and asks that node last from now on.
fn leave_out(session: &mut Session, source: &Source, flaw: &Error) {
    session.host.warn(flaw.message.clone());
    session.nodes.ask_last(source.endpoint);
}

/// Whether enough answers count, and the record has changed between them.
fn eras_differ(starts: &[Checked<StartAnswer>]) -> bool {
    starts.len() >= MAJORITY && differ(starts, |answer| answer.era)
}

fn agreeing(starts: &[Checked<StartAnswer>]) -> Option<[usize; signed_share::THRESHOLD]> {
    let answers: Option<Vec<_>> = starts
        .iter()
        .map(|Checked { value, source }| {
            Some(signed_share::Answer {
                seat: seat_of(source),
                share: &value.share.as_ref()?.element,
                registration_id: &value.registration_id,
                response: &value.response,
            })
        })
        .collect();
    signed_share::agreeing(&answers?)
}
