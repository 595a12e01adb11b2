//! The first step of a call: finds the nearest nodes, and learns who they are.
//!
//! **The race.** A new device does not know which nodes are near. Asking all five would cost the vault
//! five TLS handshakes, which is most of what a call costs. So a client with pins opens a TCP
//! connection to each node, and goes on with TLS only on the first ones. The order in which the others
//! connect tells it whom to ask next. A client without pins asks all nodes for `GET /v1/vault`.
//!
//! **Behind a TCP proxy** every connection is accepted at once, and the race is a tie. Only TLS reaches
//! the nodes. If the winners' handshakes then take longer than that short distance explains, the call
//! begins handshakes with the losers too, and uses the quickest.
//!
//! **The pins.** A client that knows all that `GET /v1/vault` would tell it skips that request, and
//! sends a digest of its pins along. A node with other values, or of an earlier release, refuses the
//! digest before it counts a guess. The client then sends `GET /v1/vault` after all.

use super::round::{End, Round};
use crate::error::Result;
use crate::host::Millis;
use crate::nodes::Source;
use crate::phase::Phase;
use crate::session::{Session, Verdict, too_few_seats};
use crate::transport::Request;

const SAME_MOMENT_MS: Millis = 15;
/// A tie leads to a second race only if the connections opened within this time. With a more
/// distant proxy, the second race would come too late to help.
const FARTHEST_PROXY_MS: Millis = 150;
/// The time that both ends may spend computing in a TLS handshake.
const HANDSHAKE_WORK_MS: Millis = 75;

fn get_info() -> Request {
    let mut request = Request::new("GET", "/v1/vault");
    request.needs_token = false;
    request
}

/// Connects to the `seats` nearest nodes, and identifies nodes in that many data centers.
pub(super) async fn discover(session: &mut Session, seats: usize) -> Result<()> {
    discover_and_send(session, seats, None).await
}

/// Works like `discover`, and also sends the request `first` on the first connection that is ready.
/// It does not do so if that connection is needed for `GET /v1/vault`.
pub(super) async fn discover_and_send(
    session: &mut Session,
    seats: usize,
    mut first: Option<&mut Round>,
) -> Result<()> {
    if session.nodes.len() < seats {
        return Err(too_few_seats(session.nodes.len(), seats));
    }
    if session.is_pinned() && session.phase() == Phase::Unreached && !session.nodes.has_connection()
    {
        let mut connect = get_info();
        connect.connect_only = true;
        let mut round = Round::new(session, &connect);
        while race(session, &mut round, seats, first.as_deref_mut()).await? == 0 {
            round.pause(session).await?;
        }
        round.close(session);
    }
    describe(session, seats).await
}

/// Runs one race, and returns the number of connections that are ready.
async fn race(
    session: &mut Session,
    round: &mut Round,
    places: usize,
    mut first: Option<&mut Round>,
) -> Result<usize> {
    let trusted = |session: &Session| session.nodes.select(|_| true);
    let began = session.host.now();
    let mut entrants = round
        .send_to_untried(session, &trusted(session), Some(places))
        .await?;
    let (mut losers, mut connected, mut wanted, mut tie) = (Vec::new(), 0, places, None);
    while connected < places {
        let end = tie.map_or(End::Patience, |time| End::By(began + time));
        match round
            .next(session, &trusted(session), wanted - connected, end)
            .await?
        {
            None if tie.is_none() => break,
            None => (wanted, tie) = (session.nodes.len(), None),
            Some(Verdict::Outrun(took)) => {
                losers.push(took);
                if losers.len() + places == entrants {
                    tie = tie_ends(&losers);
                }
            }
            Some(verdict) => {
                if learn(session, verdict)? {
                    connected += 1;
                    if let Some(first) = first.as_mut().filter(|_| session.known_seats() >= places)
                    {
                        first.send(session, &trusted(session), 1).await?;
                    }
                } else {
                    entrants = entrants.saturating_sub(1);
                }
            }
        }
    }
    Ok(connected)
}

/// Returns how long to wait for the TLS handshakes of a race's winners.
///
/// There is a limit only if the losers all connected at the same moment, which suggests a TCP
/// proxy. `losers` has their connection times in ascending order.
fn tie_ends(losers: &[Millis]) -> Option<Millis> {
    let &[first, .., last] = losers else {
        return None;
    };
    (last <= FARTHEST_PROXY_MS.min(first + SAME_MOMENT_MS)).then_some(2 * last + HANDSHAKE_WORK_MS)
}

/// Asks the endpoints which nodes they are, until nodes of `seats` data centers are known.
pub(super) async fn describe(session: &mut Session, seats: usize) -> Result<()> {
    if session.known_seats() >= seats {
        return Ok(());
    }
    let mut round = Round::new(session, &get_info());
    let result = describe_in_rounds(session, &mut round, seats).await;
    round.close(session);
    result
}

async fn describe_in_rounds(session: &mut Session, round: &mut Round, seats: usize) -> Result<()> {
    loop {
        if !session.is_pinned() {
            round
                .send_to_untried(session, &session.nodes.unknown(), None)
                .await?;
        }
        while session.known_seats() < seats {
            let missing = seats - session.known_seats();
            let wanted = if session.is_pinned() { 1 } else { missing };
            let unknown = session.nodes.unknown();
            let Some(verdict) = round.next(session, &unknown, wanted, End::Patience).await? else {
                break;
            };
            learn(session, verdict)?;
        }
        if session.known_seats() >= seats {
            return Ok(());
        }
        if session.nodes.unknown().is_empty() {
            return Err(session.too_few_nodes(seats));
        }
        round.pause(session).await?;
    }
}

/// Identifies the answering node by the pins or by asking it; returns whether that worked.
pub(super) async fn is_identified(session: &mut Session, source: &Source) -> Result<bool> {
    let node = &session.nodes[source.endpoint];
    if session.is_pinned() && source.seat == node.seat {
        return Ok(true);
    }
    if node.info.is_none() && !node.distrusted {
        let mut round = Round::new(session, &get_info());
        while let Some(verdict) = round
            .next(session, &[source.endpoint], 1, End::Patience)
            .await?
        {
            learn(session, verdict)?;
        }
        round.close(session);
    }
    Ok(session.nodes[source.endpoint].info.is_some())
}

/// Records a new connection, or a reply to `GET /v1/vault`; true if the node can be used.
fn learn(session: &mut Session, verdict: Verdict) -> Result<bool> {
    Ok(match verdict {
        Verdict::Connected => true,
        Verdict::Answer(answer) => {
            session.learn(&answer)?;
            !session.nodes[answer.source.endpoint].distrusted
        }
        Verdict::Refusal(refusal) => {
            session.nodes[refusal.source.endpoint].distrusted = true;
            false
        }
        _ => false,
    })
}
