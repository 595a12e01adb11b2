//! How a flow asks the vault: any node, or nodes in several data centers.
//!
//! Only requests that are safe to repeat at any node are sent. One node alone is not believed when
//! it says that the key is gone, or that a token is not valid. Its answer is final when a node of a
//! second data center confirms it, or when no other node can be asked.

use super::discovery::{describe, discover, is_identified};
use super::round::{End, Round};
use crate::error::Result;
use crate::host::Millis;
use crate::nodes::{MAJORITY, NodeAndSeat, Source};
use crate::session::{Answer, Checked, Objection, Refusal, Session, Verdict};
use crate::transport::Request;
use crate::wire::Message;

/// How long a call waits for an optional answer. That is enough to get past two silent nodes.
const OPTIONAL_MS: Millis = 6_000;

/// The next answer or final refusal of a round; the arguments are those of `Round::next`.
pub(super) async fn next_response(
    session: &mut Session,
    round: &mut Round,
    candidates: &(dyn Fn(&Session) -> Vec<usize> + Sync),
    wanted: usize,
    end: End,
) -> Result<Option<Verdict>> {
    loop {
        match round
            .next(session, &candidates(session), wanted, end)
            .await?
        {
            verdict @ (None | Some(Verdict::Answer(_) | Verdict::Refusal(_))) => {
                return Ok(verdict);
            }
            // If the node has refused the pins, the call must now ask for the vault's description.
            Some(_) => describe(session, 1).await?,
        }
    }
}

/// The final refusals of one request. Each data center counts only once for each error code.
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

    /// Ends a round that got no answer. If there are final refusals, it fails with the one that
    /// would do the least harm if it were a lie.
    fn conclude(&self, session: &Session) -> Result<()> {
        let mut others = session.nodes.trusted();
        let token_may_pass = others.any(|node| node.failed_connections == 0 && !node.refused_token);
        let is_final = |each: &&Refusal| !(token_may_pass && each.problem.is_about_the_token());
        let believed = self.0.iter().filter(is_final);
        match believed.min_by_key(|each| each.problem.harm()) {
            Some(mildest) => Err(mildest.error.clone()),
            None => Ok(()),
        }
    }
}

/// A request for any one node.
pub(super) struct AnyNode {
    /// Where earlier answers came from. No further answer of those data centers is used.
    pub besides: Vec<NodeAndSeat>,
    /// Give up after one round.
    once: bool,
    /// The number of data centers whose refusal ends the round.
    pub confirmed_by: usize,
}

impl AnyNode {
    pub fn new() -> Self {
        Self {
            besides: Vec::new(),
            once: false,
            confirmed_by: 2,
        }
    }

    /// Asks the nearest node, and further ones while none has answered.
    pub async fn ask(&self, session: &mut Session, request: &Request) -> Result<Answer> {
        let mut round = Round::new(session, request);
        let result = self.ask_in_rounds(session, &mut round).await;
        round.close(session);
        result
    }

    async fn ask_in_rounds(&self, session: &mut Session, round: &mut Round) -> Result<Answer> {
        let mut refusals = Refusals::default();
        session.refused_by = 0;
        while self.besides.is_empty() || !session.nodes.other_seats(&self.besides).is_empty() {
            if let Some(answer) = self.ask_once(session, round, &mut refusals).await? {
                return Ok(answer);
            }
            if self.once {
                break;
            }
            // If overload has stopped the call, some nodes were not asked, so no refusal is final.
            if round.may_send(session) {
                refusals.conclude(session)?;
            }
            round.pause(session).await?;
        }
        Err(session.unavailable(Some("has no other data center that can be asked")))
    }

    async fn ask_once(
        &self,
        session: &mut Session,
        round: &mut Round,
        refusals: &mut Refusals,
    ) -> Result<Option<Answer>> {
        let candidates = |session: &Session| {
            let mut ready = session.ready();
            ready.retain(|each| !self.is_excluded(session, *each));
            ready
        };
        loop {
            // A round with a refusal may be the last one.
            let end = End::of_round(self.once || !refusals.0.is_empty());
            match next_response(session, round, &candidates, 1, end).await? {
                // The answer has shown that this endpoint is in an excluded seat.
                Some(
                    Verdict::Answer(Answer { source, .. })
                    | Verdict::Refusal(Refusal { source, .. }),
                ) if self.is_excluded(session, source.endpoint) => {}
                Some(Verdict::Answer(answer)) => return Ok(Some(answer)),
                Some(Verdict::Refusal(refusal)) if refusal.problem.is_about_the_request() => {
                    return Err(refusal.error);
                }
                Some(Verdict::Refusal(refusal)) => {
                    refusals.add(session, refusal, self.confirmed_by)?
                }
                _ => return Ok(None),
            }
        }
    }

    fn is_excluded(&self, session: &Session, endpoint: usize) -> bool {
        !session.nodes.other_seats(&self.besides).contains(&endpoint)
    }
}

/// Asks the nearest node, and further ones while none has answered.
pub(super) async fn ask(session: &mut Session, request: &Request) -> Result<Answer> {
    AnyNode::new().ask(session, request).await
}

/// Asks another data center for one round, and returns its answer if one comes.
pub(super) async fn try_to_ask(
    session: &mut Session,
    request: &Request,
    besides: Option<Source>,
) -> Option<Answer> {
    let _limit = session.host.limit(session.pace.scaled(OPTIONAL_MS));
    let mut any_node = AnyNode::new();
    any_node.besides = besides.iter().map(Source::node_and_seat).collect();
    any_node.once = true;
    any_node.ask(session, request).await.ok()
}

/// A request for nodes in different data centers.
pub(super) struct Seats {
    /// The number of data centers.
    pub count: usize,
    /// The poll returns its answers after this many rounds. Without a number, it tries until the
    /// deadline.
    pub rounds: Option<u32>,
    /// The number of data centers whose refusal ends the call. A refusal of the token always needs
    /// two.
    pub confirmed_by: usize,
    /// A round that has already begun to send this request, if there is one.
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

    /// Works like `ask`, but the caller reads the answers, and may poll again with a higher
    /// `count`. Returns the total number of data centers that have answered.
    pub async fn poll(
        &mut self,
        session: &mut Session,
        request: &Request,
        read: Reader<'_>,
    ) -> Result<usize> {
        let mut round = self
            .ahead
            .take()
            .unwrap_or_else(|| Round::new(session, request));
        let result = self.poll_in_rounds(session, &mut round, read).await;
        round.close(session);
        result
    }

    async fn poll_in_rounds(
        &mut self,
        session: &mut Session,
        round: &mut Round,
        read: Reader<'_>,
    ) -> Result<usize> {
        let mut number = 1;
        loop {
            discover(session, self.rounds.map_or(self.count.min(MAJORITY), |_| 1)).await?;
            let end = End::of_round(Some(number) == self.rounds);
            while self.answered.len() < self.count {
                let candidates = |session: &Session| {
                    session
                        .nodes
                        .one_per_seat(session.host.now(), &self.answered)
                };
                let missing = self.count - self.answered.len();
                match next_response(session, round, &candidates, missing, end).await? {
                    Some(Verdict::Answer(answer)) => self.add(session, answer, read).await?,
                    Some(Verdict::Refusal(refusal)) => self.add_refusal(session, refusal)?,
                    _ => break,
                }
            }
            if self.answered.len() >= self.count || Some(number) == self.rounds {
                self.check_tables(session)?;
                return Ok(self.answered.len());
            }
            round.pause(session).await?;
            number += 1;
        }
    }

    /// Reads an answer if it is from a further data center.
    async fn add(
        &mut self,
        session: &mut Session,
        mut answer: Answer,
        read: Reader<'_>,
    ) -> Result<()> {
        if !is_identified(session, &answer.source).await? {
            return Ok(());
        }
        let source = &mut answer.source;
        if !source.certified {
            source.seat = session.nodes[source.endpoint].seat;
        }
        if self
            .answered
            .iter()
            .all(|each| source.is_independent_of(each))
        {
            read(session, &answer)?;
            self.answered.push(answer.source);
        }
        Ok(())
    }

    /// All nodes that have answered must confirm a seat that no pin or certificate names (I6).
    fn check_tables(&self, session: &Session) -> Result<()> {
        for source in self.answered.iter().filter(|_| !session.is_pinned()) {
            let info = session.nodes[source.endpoint].info.as_ref();
            let mut uncertified = self.answered.iter().filter(|each| !each.certified);
            if uncertified.any(|each| info.and_then(|it| it.seat_of(each.node)) != each.seat) {
                let what = "disagrees with the others on which node is in which data center; no \
                            answer was used";
                return Err(session.tampered(source, what));
            }
        }
        Ok(())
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
