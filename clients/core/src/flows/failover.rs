//! How a flow asks the vault: any node, or nodes in several data centers.
//!
//! Only requests that are safe to repeat at any node are sent. One node alone is not believed when
//! it says that the key is gone, or that a token is not valid. Its answer is final when a node of a
//! second data center confirms it, or when no other node can be asked.

use std::future::Future;
use std::pin::Pin;

use super::agreement::MAJORITY;
use super::round::{End, Round};
use crate::bytes::base64url;
use crate::crypto;
use crate::effect::NoAnswerCause;
use crate::error::{Charged, Error, ErrorKind, Result};
use crate::host::Millis;
use crate::nodes::{Source, Standing};
use crate::opening::tie_ends;
use crate::session::{Answer, Checked, Objection, Refusal, Session, Verdict, GIVE_UP_AFTER};
use crate::transport::{Reply, Request};
use crate::wire::Message;

const FIRST_WAIT_MS: Millis = 200;
const LONGEST_WAIT_MS: Millis = 3_000;

/// The waits between rounds of requests.
struct Backoff(Millis);

impl Backoff {
    fn new() -> Self {
        Self(FIRST_WAIT_MS)
    }

    /// Waits, and begins the next round. Near the deadline the pause is shorter, to allow a last try.
    ///
    /// It fails if the deadline comes first, the device has no network, or an overloaded vault has
    /// turned the call away.
    async fn pause(&mut self, session: &mut Session, round: &mut Round) -> Result<()> {
        if session.nodes.trusted().next().is_none() {
            return Err(nobody_left(session, 1));
        }
        let untouched = session.last_node.is_none() && session.charged == Charged::No;
        let failed = session
            .nodes
            .trusted()
            .map(|node| node.failed_connections)
            .min();
        if untouched && session.may_be_offline && failed >= Some(GIVE_UP_AFTER) {
            return Err(session.unavailable(Some("cannot be reached")));
        }
        let retry_at = session.nodes.trusted().map(|node| node.retry_at).min();
        let asked_for = retry_at.unwrap_or(0).saturating_sub(session.host.now());
        let time = (session.host.time_left() / 2)
            .clamp(FIRST_WAIT_MS, self.0)
            .max(asked_for);
        let has_waited = round.listen(session, time).await?
            || (round.may_send(session) && session.host.sleep(time).await?);
        if !has_waited {
            return Err(session.unavailable(None));
        }
        round.again(session);
        self.0 = LONGEST_WAIT_MS.min(self.0 * 2);
        Ok(())
    }
}

/// Opens connections to so many of the nearest nodes, and returns when the first is ready.
///
/// This takes the place of `GET /v1/vault`. It does nothing unless the client has all pins.
pub(super) async fn connect(session: &mut Session, places: usize) -> Result<()> {
    let is_due = session.is_pinned() && session.known_seats() == 0;
    let Some(key) = session.state.pins.opaque_public_key.filter(|_| is_due) else {
        return Ok(());
    };
    if session.transport.opening.places == 0 {
        let (mut round, mut backoff) = (info_round(), Backoff::new());
        round.request.connect_only = true;
        let connected = loop {
            match race(session, &mut round, places).await? {
                0 => backoff.pause(session, &mut round).await?,
                connected => break connected,
            }
        };
        let opening = &mut session.transport.opening;
        (opening.places, opening.missing) = (places, places - connected);
        if connected < places {
            opening.pending = round.hand_over();
        }
        round.close(session);
    }
    if session.known_seats() == 0 {
        session.relies_on_pins = true;
        session.transport.pins = Some(base64url(&crypto::pins_digest(session.cluster_id(), &key)?));
    }
    Ok(())
}

/// One round of connecting (`opening.rs`); returns the number of connections that are ready.
async fn race(session: &mut Session, round: &mut Round, places: usize) -> Result<usize> {
    let (began, endpoints) = (session.host.now(), session.nodes.unknown());
    let is_new = round.waiting_since(&endpoints).is_none();
    let (mut losers, mut connected, mut failed) = (Vec::new(), 0, 0);
    let (mut wanted, mut until) = (places, None);
    while connected < until.map_or(1, |_| places) {
        let end = until.map_or(End::Patience, End::At);
        match round
            .next(session, &endpoints, wanted - connected, end)
            .await?
        {
            None if until.is_none() => break,
            None => {
                (wanted, until) = (endpoints.len(), None);
                round.send(session, &endpoints, wanted).await?;
            }
            Some(reply) if reply.cause() == Some(NoAnswerCause::Outrun) => {
                losers.push(reply.took);
                if is_new && losers.len() + failed + places == endpoints.len() {
                    until = tie_ends(&losers).map(|time| began + time);
                }
            }
            Some(reply) => {
                if learn(session, reply, &round.request)? {
                    connected += 1;
                } else {
                    failed += 1;
                }
            }
        }
    }
    Ok(connected)
}

/// Asks the endpoints which nodes they are, until nodes of `seats` data centers are known.
pub(super) async fn discover(session: &mut Session, seats: usize) -> Result<()> {
    if session.nodes.len() < seats {
        return Err(too_few_seats(session.nodes.len(), seats));
    }
    connect(session, seats).await?;
    if session.known_seats() < seats {
        describe(session, seats).await?;
    }
    Ok(())
}

/// Sends `GET /v1/vault`, whatever is pinned. The future is boxed because a round may await it.
pub(super) fn describe(
    session: &mut Session,
    seats: usize,
) -> Pin<Box<dyn Future<Output = Result<()>> + Send + '_>> {
    session.relies_on_pins = false;
    let (mut round, mut backoff) = (info_round(), Backoff::new());
    Box::pin(async move {
        loop {
            ask_who_they_are(session, &mut round, &session.nodes.unknown(), seats).await?;
            if session.known_seats() >= seats {
                round.close(session);
                return Ok(());
            }
            if session.nodes.unknown().is_empty() {
                return Err(nobody_left(session, seats));
            }
            backoff.pause(session, &mut round).await?;
        }
    })
}

fn info_round() -> Round {
    let mut request = Request::new("GET", "/v1/vault");
    (request.needs_token, request.races) = (false, true);
    Round::new(&request)
}

/// One round of `GET /v1/vault` to these, until `seats` data centers are known.
async fn ask_who_they_are(
    session: &mut Session,
    round: &mut Round,
    endpoints: &[usize],
    seats: usize,
) -> Result<()> {
    while session.known_seats() < seats {
        let missing = seats - session.known_seats();
        let wanted = if session.is_pinned() { 1 } else { missing };
        let Some(reply) = round
            .next(session, endpoints, wanted, End::Patience)
            .await?
        else {
            break;
        };
        learn(session, reply, &round.request)?;
    }
    Ok(())
}

/// Records a new connection, or a reply to `GET /v1/vault`; true if the node can be used.
fn learn(session: &mut Session, reply: Reply, request: &Request) -> Result<bool> {
    let endpoint = reply.endpoint;
    if reply.cause() == Some(NoAnswerCause::Connected) {
        let node = &mut session.nodes[endpoint];
        (session.may_be_offline, node.obstacle) = (false, None);
        (node.failed_connections, node.last_error) = (0, None);
        node.answered_as = Some(node.id());
    } else {
        match session.judge(reply, request) {
            Verdict::Answer(answer) => session.learn(&answer)?,
            Verdict::Refusal(_) => session.nodes[endpoint].distrusted = true,
            Verdict::Temporary => return Ok(false),
        }
    }
    session.nodes.place(endpoint, Standing::Answered);
    Ok(!session.nodes[endpoint].distrusted)
}

/// The error when all endpoints have been asked, and too few data centers are known.
fn nobody_left(session: &Session, seats: usize) -> Error {
    if session.nodes.iter().any(|node| node.obstacle.is_some()) {
        return session.unavailable(Some("has too few nodes that can be reached"));
    }
    let Some(node) = session.nodes.iter().find(|node| node.distrusted) else {
        return too_few_seats(session.known_seats(), seats);
    };
    let url = &node.endpoint.url;
    if url.matches('/').count() > 2 {
        return ErrorKind::Refused.error(format!("no node answers at {url}; check the URL's path"));
    }
    ErrorKind::Tampered.error(format!(
        "{url}: {}; check the connection file, and ask the vault's operator",
        node.last_error.as_deref().unwrap_or_default()
    ))
}

fn too_few_seats(found: usize, needed: usize) -> Error {
    ErrorKind::Refused.error(format!(
        "this call needs {needed} data centers, and the endpoints lead to {found}: add endpoints \
         of other data centers"
    ))
}

/// The final refusals of one request: one with each code from each data center.
#[derive(Default)]
struct Refusals(Vec<Refusal>);

impl Refusals {
    /// Keeps a refusal, or returns its error if `confirmed_by` data centers have now given it.
    fn add(&mut self, session: &mut Session, new: Refusal, confirmed_by: usize) -> Result<()> {
        let same = || {
            self.0
                .iter()
                .filter(|old| old.problem.code == new.problem.code)
        };
        let is_further = same().all(|old| new.source.is_independent_of(&old.source));
        session.refused_by = same().count() + usize::from(is_further);
        if session.refused_by >= confirmed_by {
            return Err(new.error);
        }
        if is_further {
            self.0.push(new);
        }
        Ok(())
    }

    /// A round with a refusal may be the last one.
    fn end(&self) -> End {
        End::of_round(!self.0.is_empty())
    }

    /// After a round without an answer, returns the error of the mildest refusal.
    fn conclude(&self, session: &Session) -> Result<()> {
        let mut others = session.nodes.trusted();
        let token_may_pass = others.any(|node| node.failed_connections == 0 && !node.refused_token);
        let is_final = |each: &&Refusal| !(token_may_pass && each.problem.is_about_the_token());
        let believed = self.0.iter().filter(is_final);
        match believed.min_by_key(|each| each.problem.loss()) {
            Some(mildest) => Err(mildest.error.clone()),
            None => Ok(()),
        }
    }
}

/// A request for any one node.
pub(super) struct AnyNode {
    /// Where an earlier answer came from. No further answer of that data center is used.
    pub besides: Option<Source>,
    /// Endpoints that are asked after the others in each round.
    pub defer: Vec<usize>,
    /// The number of data centers whose refusal ends the round.
    pub confirmed_by: usize,
}

impl AnyNode {
    pub fn new() -> Self {
        Self {
            besides: None,
            defer: Vec::new(),
            confirmed_by: 2,
        }
    }

    /// Asks the nearest node, and further ones while none has answered.
    pub async fn ask(&self, session: &mut Session, request: &Request) -> Result<Answer> {
        let mut round = Round::new(request);
        let result = self.ask_in_rounds(session, &mut round).await;
        round.close(session);
        result
    }

    async fn ask_in_rounds(&self, session: &mut Session, round: &mut Round) -> Result<Answer> {
        let (mut refusals, mut backoff) = (Refusals::default(), Backoff::new());
        session.refused_by = 0;
        loop {
            if let Some(answer) = self.ask_once(session, round, &mut refusals).await? {
                return Ok(answer);
            }
            // A call that was turned away has not asked all nodes.
            if round.may_send(session) {
                refusals.conclude(session)?;
            }
            backoff.pause(session, round).await?;
        }
    }

    async fn ask_once(
        &self,
        session: &mut Session,
        round: &mut Round,
        refusals: &mut Refusals,
    ) -> Result<Option<Answer>> {
        let candidates = self.candidates(session)?;
        while let Some(reply) = round.next(session, &candidates, 1, refusals.end()).await? {
            let endpoint = reply.endpoint;
            match session.judge(reply, &round.request) {
                // Only the certificate of the reply shows which node is behind an address.
                _ if self.is_excluded(session, endpoint) => {}
                Verdict::Answer(answer) => return Ok(Some(answer)),
                Verdict::Refusal(refusal) if refusal.problem.is_about_the_request() => {
                    return Err(refusal.error)
                }
                Verdict::Refusal(refusal) => refusals.add(session, refusal, self.confirmed_by)?,
                Verdict::Temporary => {}
            }
        }
        Ok(None)
    }

    fn is_excluded(&self, session: &Session, endpoint: usize) -> bool {
        self.besides
            .is_some_and(|source| session.nodes[endpoint].is_of_seat(&source))
    }

    /// The endpoints of the next round, in their order.
    fn candidates(&self, session: &Session) -> Result<Vec<usize>> {
        if (self.besides).is_some_and(|source| session.nodes.other_seats(&source).is_empty()) {
            return Err(session.unavailable(Some("has no other data center that can be asked")));
        }
        let mut ready = session.ready();
        ready.retain(|each| !self.is_excluded(session, *each));
        let (last, first): (Vec<_>, Vec<_>) =
            ready.iter().partition(|each| self.defer.contains(each));
        Ok([first, last].concat())
    }
}

/// Asks the nearest node, and further ones while none has answered.
pub(super) async fn ask(session: &mut Session, request: &Request) -> Result<Answer> {
    AnyNode::new().ask(session, request).await
}

/// A request for nodes in different data centers.
pub(super) struct Seats {
    /// The number of data centers.
    pub count: usize,
    /// After so many rounds the answers so far are returned; none to try until the deadline.
    pub rounds: Option<u32>,
    /// The number of data centers whose refusal ends the call; always two for the token.
    pub confirmed_by: usize,
    /// The same request, if it is under way already.
    pub ahead: Option<Round>,
    answered: Vec<Source>,
    refusals: Refusals,
}

/// Decodes and checks an answer, and keeps what it needs of it.
pub(super) type Reader<'a> = &'a mut (dyn FnMut(&mut Session, &Answer) -> Result<()> + Send);

impl Seats {
    pub fn new(count: usize) -> Self {
        Self {
            count,
            rounds: None,
            confirmed_by: 1,
            ahead: None,
            answered: Vec::new(),
            refusals: Refusals::default(),
        }
    }

    /// Asks the data centers at once, and others in place of silent ones.
    pub async fn ask<T: Message + Send>(
        mut self,
        session: &mut Session,
        request: &Request,
        objection: Objection<'_, T>,
    ) -> Result<Vec<Checked<T>>> {
        let mut answers: Vec<Checked<T>> = Vec::new();
        let mut read = |session: &mut Session, answer: &Answer| {
            answers.push(session.check_with(answer, objection)?);
            Ok(())
        };
        self.poll(session, request, &mut read).await?;
        Ok(answers)
    }

    /// As `ask`, for a caller that reads the answers itself, and may poll again with a higher
    /// `count`. Returns the number of data centers that have answered in all.
    pub async fn poll(
        &mut self,
        session: &mut Session,
        request: &Request,
        read: Reader<'_>,
    ) -> Result<usize> {
        let (mut number, mut backoff) = (1, Backoff::new());
        let mut round = self.ahead.take().unwrap_or_else(|| Round::new(request));
        loop {
            discover(session, self.rounds.map_or(self.count.min(MAJORITY), |_| 1)).await?;
            let end = End::of_round(Some(number) == self.rounds);
            while self.answered.len() < self.count {
                let (candidates, missing) =
                    (self.candidates(session), self.count - self.answered.len());
                let Some(reply) = round.next(session, &candidates, missing, end).await? else {
                    break;
                };
                match session.judge(reply, request) {
                    Verdict::Answer(answer) => {
                        let is_independent = |each| answer.source.is_independent_of(each);
                        if is_identified(session, &answer.source).await?
                            && self.answered.iter().all(is_independent)
                        {
                            read(session, &answer)?;
                            self.answered.push(answer.source);
                        }
                    }
                    Verdict::Refusal(refusal) => self.add_refusal(session, refusal)?,
                    Verdict::Temporary => {}
                }
            }
            if self.answered.len() >= self.count || Some(number) == self.rounds {
                round.close(session);
                return Ok(self.answered.len());
            }
            backoff.pause(session, &mut round).await?;
            number += 1;
        }
    }

    /// The endpoints of the data centers that have not answered; further addresses come last.
    pub fn candidates(&self, session: &Session) -> Vec<usize> {
        let (mut first, mut further): (Vec<usize>, _) = (Vec::new(), Vec::new());
        let seat_of = |endpoint: usize| session.nodes[endpoint].endpoint.seat;
        for endpoint in session.ready() {
            let seat = seat_of(endpoint);
            if first.iter().any(|each| seat_of(*each) == seat) {
                further.push(endpoint);
            } else if self.answered.iter().all(|each| each.seat != seat) {
                first.push(endpoint);
            }
        }
        [first, further].concat()
    }

    fn add_refusal(&mut self, session: &mut Session, refusal: Refusal) -> Result<()> {
        let (endpoint, is_token) = (
            refusal.source.endpoint,
            refusal.problem.is_about_the_token(),
        );
        let confirmed_by = if is_token { 2 } else { self.confirmed_by };
        self.refusals.add(session, refusal, confirmed_by)?;
        session.nodes.ask_last(endpoint);
        Ok(())
    }
}

/// Whether it is known which node has answered. Unless the pins prove that, it has to say so.
async fn is_identified(session: &mut Session, source: &Source) -> Result<bool> {
    let node = &session.nodes[source.endpoint];
    if session.is_pinned() && source.seat == node.endpoint.seat {
        return Ok(true);
    }
    if node.info.is_none() {
        let (mut round, never) = (info_round(), session.nodes.len() + 1);
        ask_who_they_are(session, &mut round, &[source.endpoint], never).await?;
        round.close(session);
    }
    Ok(session.nodes[source.endpoint].info.is_some())
}
