//! Sends one request to as few nodes as possible, and to further ones when a node is silent.
//!
//! A flow says which nodes would do, and how many answers it needs. A round asks that many, the
//! nearest first, and asks each node at most once. When a node fails, the next one takes its place.
//!
//! **A silent node.** A node may need 8 s for an answer, so a request cannot simply be given up
//! early. But a node that has stopped would then cost the user the whole timeout. So after a shorter
//! time, the session's *patience*, the round sends the same bytes to one more node and keeps the
//! first request open. The first answers count. Every request of the protocol may be repeated at any
//! node, and the vault counts an attempt once however many copies of it arrive (I5).
//!
//! An overloaded vault looks like a silent node, and further copies would make it slower still. So
//! the patience doubles with each extra copy, for the rest of the call, and it is never less than
//! twice the time of the slowest answer. Even if no node ever answers in time, a call sends three
//! extra copies at most: after that, the patience is as long as the timeout.
//!
//! **The nearest nodes.** A new device does not know which nodes are near. Asking all five would
//! cost the vault five TLS handshakes, which is most of what a call costs. So the requests *race*:
//! all of them open a TCP connection, and only the first ones to connect go on. The others send
//! nothing, and the order in which they connected tells the session whom to ask next.

use crate::effect::{NoAnswerCause, Race};
use crate::error::{Charged, Result};
use crate::nodes::Standing;
use crate::session::Session;
use crate::transport::{Reply, Request, Sending};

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
        }
    }

    /// Cancels the open requests, and records what that means for the guess and for silent nodes.
    pub fn close(&mut self, session: &mut Session) {
        for Sending { endpoint, .. } in self.open.drain(..) {
            if self.request.charges {
                // The node may count it whatever the others have said (I12).
                session.charged = session.charged.max(Charged::Unknown);
            }
            if self.overdue.contains(&endpoint) {
                session.nodes.ask_last(endpoint);
            }
        }
    }

    /// Sends the request until enough copies are open, and does not wait for a reply.
    pub async fn send(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Result<()> {
        while let Some((chosen, race)) = self.choose(session, candidates, wanted) {
            for endpoint in chosen {
                self.asked.push(endpoint);
                let known = session.state.receipt();
                let sending = session
                    .transport
                    .begin(&self.request, endpoint, race, known);
                self.open.push(sending.await?);
            }
        }
        Ok(())
    }

    /// The endpoints to ask next, if too few requests are open.
    fn choose(
        &mut self,
        session: &Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Option<(Vec<usize>, Option<Race>)> {
        let mut chosen = candidates.to_vec();
        chosen.retain(|each| !self.asked.contains(each));
        let standing = session.nodes[*chosen.first()?].standing;
        let open = self.awaited(candidates).count();
        let missing = (wanted + self.extra).saturating_sub(open.saturating_sub(self.losers));
        // The losers of a race will be free soon, and are better than a node that has failed.
        let can_wait = standing == Standing::Failed && self.losers > 0 && open > 0;
        if missing == 0 || (can_wait && self.extra == 0) {
            return None;
        }
        if !self.request.races || standing < Standing::Untried {
            chosen.truncate(1);
        }
        chosen.retain(|&each| session.nodes[each].standing == standing);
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

    /// The next reply, which the caller must judge; none when all candidates have replied.
    pub async fn next(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Result<Option<Reply>> {
        if !self.held.is_empty() {
            return Ok(Some(self.held.remove(0)));
        }
        loop {
            self.send(session, candidates, wanted).await?;
            let Some(began) = self.awaited(candidates).map(|each| each.began).max() else {
                return Ok(None);
            };
            let has_spare = candidates.iter().any(|each| !self.asked.contains(each));
            let until = has_spare.then_some(began + session.patience);
            let waited = session
                .transport
                .wait(&self.request, &mut self.open, candidates, until);
            match waited.await? {
                Some(reply) if self.take(session, &reply) => return Ok(Some(reply)),
                Some(_) => {}
                None => {
                    self.overdue = self.open.iter().map(|each| each.endpoint).collect();
                    self.extra += 1;
                    session.patience *= 2;
                }
            }
        }
    }

    /// Waits for a response, and returns its endpoint. `next` still returns all replies.
    pub async fn first_to_answer(
        &mut self,
        session: &mut Session,
        candidates: &[usize],
        wanted: usize,
    ) -> Result<Option<usize>> {
        let (mut held, mut endpoint) = (Vec::new(), None);
        while endpoint.is_none() {
            let Some(reply) = self.next(session, candidates, wanted).await? else {
                break;
            };
            endpoint = reply.status().map(|_| reply.endpoint);
            held.push(reply);
        }
        self.held = held;
        Ok(endpoint)
    }

    /// Learns from the end of a request; false if it has only lost a race.
    fn take(&mut self, session: &mut Session, reply: &Reply) -> bool {
        let (endpoint, standing) = (reply.endpoint, session.nodes[reply.endpoint].standing);
        let cause = match &reply.response {
            Ok(response) => {
                session.patience = session.patience.max(2 * reply.took);
                if response.status == 200 && standing != Standing::Failed {
                    session.nodes.place(endpoint, Standing::Answered);
                }
                return true;
            }
            Err(silence) => silence.cause,
        };
        self.losers = self
            .losers
            .saturating_sub(usize::from(cause.sent_nothing()));
        self.extra = self.extra.saturating_sub(usize::from(cause.is_timeout()));
        if cause == NoAnswerCause::Outrun {
            self.asked.retain(|each| *each != endpoint);
            if standing == Standing::Untried {
                session.nodes.place(endpoint, Standing::Connected);
            }
        }
        cause != NoAnswerCause::Outrun
    }
}
