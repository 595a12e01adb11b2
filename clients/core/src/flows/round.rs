//! Sends one request to as few nodes as possible, and to further ones when a node is silent.
//!
//! A flow says which nodes would do, and how many answers it needs. A round asks that many, the
//! nearest first, and asks each node at most once. When a node fails, the next one takes its place.
//!
//! **A silent node.** A slow node or link cannot be told from a dead one, so a request stays open
//! until the deadline (I14). After the *patience* (`pace.rs`), the round sends the same bytes to
//! one more node. The first answers count. Every request of the protocol may be repeated at any
//! node, and the vault counts an attempt once however many copies of it arrive (I5).
//!
//! When nobody is left to ask, the round ends, so that a silent node does not delay the next try at
//! the nodes that have failed. The flow can begin it `again`, and the open requests still count
//! then. A node that has been silent for longer than a healthy one can be is asked on a further
//! connection.
//!
//! **The nearest nodes.** A new device does not know which nodes are near. Asking all five would
//! cost the vault five TLS handshakes, which is most of what a call costs. So the requests *race*:
//! all of them open a TCP connection, and only the first ones to connect go on. The others send
//! nothing, and the order in which they connected tells the session whom to ask next.
//!
//! **The pins.** A call that has skipped `GET /v1/vault` sends its pins along until a node accepts
//! them. A node with other values, or of an earlier release, refuses that request before it counts a
//! guess. The round then has the vault described after all, and repeats the request.

use super::failover::describe;
use crate::effect::{EffectResult, NoAnswerCause, Race};
use crate::error::{Charged, Result};
use crate::host::Millis;
use crate::nodes::Standing;
use crate::session::Session;
use crate::transport::{Reply, Request, Response, Sending, Stage};
use crate::wire::Problem;

/// A connection that fails later may have reached an overloaded node, which holds it for 10 s.
const QUICK_FAILURE_MS: Millis = 3_000;

/// When a round stops waiting for its open requests.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// When all candidates have used up the patience.
    Patience,
    /// When they have had all the time that a healthy node can need, as no further round follows.
    Silence,
    At(Millis),
    Deadline,
}

impl End {
    pub fn of_round(is_last: bool) -> Self {
        if is_last {
            Self::Silence
        } else {
            Self::Patience
        }
    }
}

/// One request on its way to several nodes. Dropping it cancels what is open.
///
/// In all methods, `candidates` are the endpoints whose answer the caller would use, the best
/// first, and `wanted` is the number of answers that it still needs.
pub(super) struct Round {
    pub request: Request,
    asked: Vec<usize>,
    open: Vec<Sending>,
    /// The endpoints that have used up the patience.
    overdue: Vec<usize>,
    /// The number of requests that may be open beside the wanted ones.
    extra: usize,
    /// The number of open requests that are expected to lose a race, and to send nothing.
    losers: usize,
    held: Vec<Reply>,
    /// When the last request to each endpoint began.
    last: Vec<(usize, Millis)>,
    /// The endpoints whose connection has become ready during this round.
    opened: Vec<usize>,
    /// Another request has run during this round, so the session has the newer order.
    is_reordered: bool,
}

impl Round {
    pub fn new(request: &Request) -> Self {
        Self {
            request: request.clone(),
            asked: Vec::new(),
            open: Vec::new(),
            overdue: Vec::new(),
            extra: 0,
            losers: 0,
            held: Vec::new(),
            last: Vec::new(),
            opened: Vec::new(),
            is_reordered: false,
        }
    }

    /// Cancels the open requests, and records what that means for the guess and for silent nodes.
    pub fn close(&mut self, session: &mut Session) {
        while let Some(&Sending { endpoint, .. }) = self.open.first() {
            self.cancel(session, 0);
            if self.overdue.contains(&endpoint) {
                session.nodes.ask_last(endpoint);
            }
        }
    }

    /// Lets each endpoint's last request outlive the round, unless it has a connection already.
    ///
    /// An earlier request was repeated because it seemed to hang, so nothing may wait for it.
    pub fn hand_over(&mut self) -> Vec<Sending> {
        self.open
            .extract_if(.., |each| self.last.contains(&(each.endpoint, each.began)))
            .collect()
    }

    fn cancel(&mut self, session: &mut Session, position: usize) {
        self.open.remove(position);
        if self.request.charges {
            // The node may count it whatever the others have said (I12).
            session.charged = session.charged.max(Charged::Unknown);
        }
    }

    /// When the oldest open request to one of these left.
    pub fn waiting_since(&self, candidates: &[usize]) -> Option<Millis> {
        self.awaited(candidates).map(|each| each.began).min()
    }

    /// False if an overloaded vault must get no further copy.
    pub fn may_send(&self, session: &Session) -> bool {
        session
            .crowding
            .allows(&self.request, session.host.time_left())
    }

    /// Sends the request until enough copies are open, and does not wait for a reply.
    pub async fn send(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        mut wanted: usize,
    ) -> Result<()> {
        match self.request.stage {
            Stage::Finishes => session.admit(),
            Stage::Begins if session.crowding.is_waiting() => wanted = 1,
            _ => {}
        }
        if !self.may_send(session) {
            return Ok(());
        }
        // Connections may become ready during the wait for the token.
        if !self.fresh(session, candidates).is_empty() {
            session.transport.get_token(&self.request).await?;
        }
        self.note_connections(session);
        while let Some((chosen, race)) = self.choose(session, candidates, wanted) {
            self.send_to(session, &chosen, race).await?;
        }
        Ok(())
    }

    async fn send_to(
        &mut self,
        session: &mut Session,
        endpoints: &[usize],
        race: Option<Race>,
    ) -> Result<()> {
        for &endpoint in endpoints {
            // The oldest and the two newest copies stay open.
            let mut copies = (0..self.open.len()).filter(|&at| self.open[at].endpoint == endpoint);
            if let (Some(position), Some(_)) = (copies.nth(1), copies.next()) {
                self.cancel(session, position);
            }
            self.asked.push(endpoint);
            let known = session.state.receipt();
            let sending = session
                .transport
                .begin(&self.request, endpoint, race, known)
                .await?;
            self.last.retain(|each| each.0 != endpoint);
            self.last.push((endpoint, sending.began));
            self.open.push(sending);
            let now = session.host.now();
            session.crowding.note_sent(&self.request, endpoint, now);
        }
        Ok(())
    }

    /// Learns from the connections that have been opening in the background.
    fn note_connections(&mut self, session: &mut Session) {
        while let Some((endpoint, result)) = session.transport.opening.take_ended(&session.host) {
            match result {
                _ if session.nodes[endpoint].standing == Standing::Failed => {}
                _ if result.has_connection() => {
                    session.nodes.place(endpoint, Standing::Answered);
                    self.opened.push(endpoint);
                }
                EffectResult::NoAnswer {
                    cause: NoAnswerCause::Outrun,
                    ..
                } => session.nodes.place(endpoint, Standing::Connected),
                _ => session.nodes.ask_last(endpoint),
            }
        }
    }

    /// Those not asked yet. The caller's order may be older than the newest connection.
    fn fresh(&self, session: &Session, candidates: &[usize]) -> Vec<usize> {
        let mut fresh = candidates.to_vec();
        fresh.retain(|&each| !self.asked.contains(&each) && !session.nodes[each].distrusted);
        let may_yield = |each: &usize| {
            self.opened.contains(each) || session.nodes[*each].standing > Standing::Answered
        };
        let mut first = if self.is_reordered {
            session.nodes.order.clone()
        } else if fresh.first().is_some_and(may_yield) {
            self.opened.clone()
        } else {
            return fresh;
        };
        first.retain(|each| fresh.contains(each));
        fresh.retain(|each| !first.contains(each));
        [first, fresh].concat()
    }

    /// The endpoints to ask next, if too few requests are open.
    fn choose(
        &mut self,
        session: &Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Option<(Vec<usize>, Option<Race>)> {
        let mut chosen = self.fresh(session, candidates);
        let standing = session.nodes[*chosen.first()?].standing;
        let open = self.awaited(candidates).count();
        let missing = (wanted + self.extra).saturating_sub(open.saturating_sub(self.losers));
        // The losers of a race will be free soon, and are better than a node that has failed.
        let can_wait = standing == Standing::Failed && self.losers > 0 && open > 0;
        if missing == 0 || (can_wait && self.extra == 0) {
            return None;
        }
        // Without pins there is no race, and all untried nodes get the request.
        let races = self.request.races && (session.is_pinned() || !session.crowding.is_crowded);
        let is_opening = |each: &usize| session.transport.opening.free(*each).is_some();
        // A copy that is cancelled while it waits would leave open whether a guess was counted.
        if chosen.iter().any(is_opening) && standing != Standing::Answered && !self.request.charges
        {
            chosen.retain(is_opening);
        } else if races && standing >= Standing::Untried {
            chosen.retain(|&each| session.nodes[each].standing == standing);
        } else {
            chosen.truncate(1);
        }
        let race = (session.is_pinned() && chosen.len() > missing).then(|| {
            self.losers += chosen.len() - missing;
            Race {
                id: session.host.new_id(),
                places: missing,
            }
        });
        Some((chosen, race))
    }

    fn awaited<'a>(&'a self, candidates: &'a [usize]) -> impl Iterator<Item = &'a Sending> {
        let open = self.open.iter();
        open.filter(|each| candidates.contains(&each.endpoint))
    }

    /// The next reply, which the caller must judge; none when all candidates have replied, or at `end`.
    pub async fn next(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        wanted: usize,
        end: End,
    ) -> Result<Option<Reply>> {
        if !self.held.is_empty() {
            return Ok(Some(self.held.remove(0)));
        }
        loop {
            self.send(session, candidates, wanted).await?;
            let Some(newest) = self.awaited(candidates).last() else {
                return Ok(None);
            };
            let has_spare = !self.fresh(session, candidates).is_empty();
            let (began, crowding) = (newest.began, &session.crowding);
            let since = crowding.patient_since(&self.request, newest.endpoint, began);
            let left = session.host.time_left();
            let copy_at = since + crowding.patience(&self.request, &session.pace, left);
            let is_too_late = matches!(end, End::At(time) if time <= copy_at);
            let goes_on = has_spare && !is_too_late && self.may_send(session);
            let until = match end {
                _ if goes_on => Some(copy_at),
                End::Patience => Some(copy_at),
                End::Silence => Some(began + session.pace.silence()),
                End::At(time) => Some(time),
                End::Deadline => None,
            };
            let waited = session
                .transport
                .wait(&self.request, &mut self.open, candidates, until);
            match waited.await? {
                Some(reply) if self.take(session, &reply).await? => return Ok(Some(reply)),
                Some(_) => {}
                None => {
                    let silent = self.open.iter().map(|each| each.endpoint);
                    self.overdue
                        .extend(silent.filter(|each| candidates.contains(each)));
                    if !goes_on {
                        return Ok(None);
                    }
                    self.extra += 1;
                    if !session.crowding.is_crowded {
                        session.pace.note_extra_copy();
                    }
                }
            }
        }
    }

    /// Sends one copy with another body, and does not wait. If the token has to be renewed, the
    /// repetition has the round's own body.
    pub async fn send_variant(
        &mut self,
        session: &mut Session,
        endpoint: usize,
        body: &[u8],
    ) -> Result<()> {
        let (variant, known) = (
            self.request.clone().with_body(body),
            session.state.receipt(),
        );
        let sending = session.transport.begin(&variant, endpoint, None, known);
        self.open.push(sending.await?);
        self.asked.push(endpoint);
        Ok(())
    }

    /// Waits for a response with any status. `next` still returns all replies.
    pub async fn first_answer(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Result<Option<&Reply>> {
        let (mut held, mut is_answered) = (Vec::new(), false);
        while !is_answered {
            let Some(reply) = self
                .next(session, candidates, wanted, End::Patience)
                .await?
            else {
                break;
            };
            is_answered = reply.status().is_some();
            held.push(reply);
        }
        self.held = held;
        Ok(self.held.last().filter(|_| is_answered))
    }

    /// Waits between two rounds, unless a reply for `next` comes; false if nothing is open.
    pub async fn listen(&mut self, session: &mut Session, time: Millis) -> Result<bool> {
        if self.open.is_empty() {
            return Ok(false);
        }
        let until = Some(session.host.now() + time);
        let waited =
            session
                .transport
                .wait(&self.request, &mut self.open, &session.nodes.order, until);
        match waited.await? {
            Some(reply) if self.take(session, &reply).await? => self.held.push(reply),
            _ => {}
        }
        Ok(true)
    }

    /// Begins the next round, which leaves out only the nodes whose answer is still expected.
    pub fn again(&mut self, session: &Session) {
        let is_expected =
            |each: &&Sending| each.began + session.pace.silence() > session.host.now();
        let expected = self.open.iter().filter(is_expected);
        self.asked = expected.map(|each| each.endpoint).collect();
        self.asked
            .extend(self.held.iter().map(|each| each.endpoint));
        self.opened.clear();
        self.is_reordered = false;
        self.extra = self.extra.min(self.open.len());
        self.losers = self.losers.min(self.open.len());
    }

    /// Learns from the end of a request; false if that does not concern the caller.
    async fn take(&mut self, session: &mut Session, reply: &Reply) -> Result<bool> {
        let (endpoint, standing) = (reply.endpoint, session.nodes[reply.endpoint].standing);
        self.overdue.retain(|each| *each != endpoint);
        self.asked.push(endpoint);
        let cause = match &reply.response {
            Ok(response) => {
                session.pace.note_answer(reply.took);
                if response.status == 200 && standing != Standing::Failed {
                    session.nodes.place(endpoint, Standing::Answered);
                }
                if response.status == 200 && self.request.stage == Stage::Begins {
                    session.admit();
                }
                return Ok(
                    !(reply.had_pins && self.is_about_pins(session, endpoint, response).await?)
                );
            }
            Err(silence) => silence.cause,
        };
        if cause == NoAnswerCause::Connected {
            self.last.retain(|each| each.0 != endpoint);
            session.pace.note_connection(reply.took);
            return Ok(true);
        }
        self.losers = self
            .losers
            .saturating_sub(usize::from(cause.sent_nothing()));
        session.may_be_offline &= reply.took < QUICK_FAILURE_MS;
        if cause == NoAnswerCause::Outrun {
            session.pace.expect(reply.took);
            self.asked.retain(|each| *each != endpoint);
            if standing == Standing::Untried {
                session.nodes.place(endpoint, Standing::Connected);
            }
        }
        Ok(self.request.connect_only || cause != NoAnswerCause::Outrun)
    }

    /// Whether the node has only responded to the pins, and may get the request again.
    async fn is_about_pins(
        &mut self,
        session: &mut Session,
        endpoint: usize,
        response: &Response,
    ) -> Result<bool> {
        if response.status == 200 {
            session.transport.pins = None;
            return Ok(false);
        }
        let problem = Problem::decode(&response.body);
        let is_warning = response.status == 429 && problem.overloaded && response.invites_retry;
        let is_refused = matches!(response.status, 400 | 404) && problem.code != "not-registered";
        if !(is_warning || is_refused) {
            return Ok(false);
        }
        if self.request.charges {
            session.charged = session
                .charged
                .max(problem.charged.unwrap_or(Charged::Unknown));
        }
        if is_refused && session.transport.pins.is_some() {
            describe(session, 1).await?;
            self.is_reordered = true;
        }
        let is_first = session.transport.pins.take().is_some();
        session.crowding.is_crowded |= is_warning;
        let would_miss_its_turn = self.request.limit.is_some() && session.crowding.is_waiting();
        if !would_miss_its_turn {
            self.asked.retain(|each| *each != endpoint);
            // The other open copies have pins too, so the call stands in no queue yet.
            if is_warning && is_first && self.may_send(session) {
                self.send_to(session, &[endpoint], None).await?;
            }
        }
        Ok(true)
    }
}
