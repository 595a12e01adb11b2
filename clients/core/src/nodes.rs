//! What a client has learned about the nodes of one vault, and the order in which it asks them.
//!
//! Only this file changes that order. Nodes that have answered come first, so that a call stays on its
//! connections, and nodes that have failed come last.

use std::ops::{Index, IndexMut};

use crate::bytes::ClusterId;
use crate::connection::Endpoint;
use crate::effect::NoAnswerCause;
use crate::error::Obstacle;
use crate::host::Millis;
use crate::transport::Silence;
use crate::wire::VaultAnswer;

/// Of five data centers two may lie, so among three there is an honest one.
pub(crate) const MAJORITY: usize = 3;
/// A call that has reached no node gives up when this many connections in a row have failed at
/// every endpoint, which takes about 2 s. The device then has no usable network.
const GIVE_UP_AFTER: u32 = 4;
/// Slower failures do not count towards `GIVE_UP_AFTER`, because an overloaded node may hold a
/// connection for 10 s before it closes it.
const QUICK_FAILURE_MS: Millis = 3_000;

/// What a call has seen of an endpoint. It asks the endpoints in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// The endpoint has answered a request, or completed a handshake.
    Answered,
    /// The endpoint has connected too late to win a race, or has failed in an earlier call.
    Connected,
    Untried,
    Failed,
}

/// An endpoint, and how it has behaved during this call.
#[derive(Clone)]
pub(crate) struct Node {
    pub endpoint: Endpoint,
    /// The data center that the app or the node's own description has named.
    pub seat: Option<u64>,
    /// The node's answer to `GET /v1/vault`.
    pub info: Option<VaultAnswer>,
    /// The id of the node that has answered here last.
    pub answered_as: Option<u64>,
    /// The seat that the certificate of that node has named.
    pub certified_seat: Option<u64>,
    pub standing: Standing,
    /// How many connections in a row have failed quickly.
    pub failed_connections: u32,
    /// The node is not asked before this time, which comes from its `Retry-After` header.
    pub retry_at: Millis,
    /// What went wrong last, for error messages.
    pub last_error: Option<String>,
    /// The node's last refusal was about the token.
    pub refused_token: bool,
    /// The node has contradicted its certificate or a pin, and is not asked again.
    pub distrusted: bool,
    /// The obstacle behind the last error, if there was one.
    pub obstacle: Option<Obstacle>,
    /// The node's last failure was that a cache answered for it.
    pub is_behind_cache: bool,
    /// The node has refused this call as overloaded.
    has_turned_away: bool,
    /// When this call began to wait in the node's queue, if it has.
    pub queued_at: Option<Millis>,
}

impl Node {
    /// The id of the node that last answered here. Before any answer, it is the pinned id.
    pub fn id(&self) -> Option<u64> {
        self.answered_as.or(self.endpoint.node)
    }

    /// Whether this node is known to be in the data center that an answer came from.
    fn is_of_seat(&self, (node, seat): NodeAndSeat) -> bool {
        let seats = [self.seat, self.certified_seat];
        self.id() == Some(node) || (seat.is_some() && seats.contains(&seat))
    }

    /// The node's name in messages.
    pub fn name(&self) -> String {
        match self.answered_as {
            Some(node) => format!("node {node} ({})", self.endpoint.url),
            None => self.endpoint.url.clone(),
        }
    }
}

/// Where an answer came from.
#[derive(Clone, Copy)]
pub(crate) struct Source {
    pub endpoint: usize,
    pub cluster_id: ClusterId,
    pub node: u64,
    /// None if neither the app, nor a certificate, nor a node's description has named it.
    pub seat: Option<u64>,
    /// The node's certificate names the seat, so no other node has to confirm it.
    pub certified: bool,
}

/// The id of a node that has answered, and its seat if that is known.
pub(crate) type NodeAndSeat = (u64, Option<u64>);

impl Source {
    pub fn node_and_seat(&self) -> NodeAndSeat {
        (self.node, self.seat)
    }

    /// Whether the two are different nodes in different data centers.
    pub fn is_independent_of(&self, other: &Self) -> bool {
        let are_known = self.seat.is_some() && other.seat.is_some();
        are_known && self.node != other.node && self.seat != other.seat
    }
}

/// The endpoints of a vault, by their positions in the connection.
#[derive(Clone)]
pub(crate) struct Nodes {
    all: Vec<Node>,
    /// All positions, the nearest first.
    order: Vec<usize>,
    /// Whether a node has accepted the pins of this call; none until one has replied.
    pub accept_pins: Option<bool>,
}

impl Nodes {
    pub fn new(endpoints: &[Endpoint]) -> Self {
        let node = |endpoint: &Endpoint| Node {
            endpoint: endpoint.clone(),
            seat: endpoint.seat,
            info: None,
            answered_as: None,
            certified_seat: None,
            standing: Standing::Untried,
            failed_connections: 0,
            retry_at: 0,
            last_error: None,
            refused_token: false,
            distrusted: false,
            obstacle: None,
            is_behind_cache: false,
            has_turned_away: false,
            queued_at: None,
        };
        Self {
            all: endpoints.iter().map(node).collect(),
            order: (0..endpoints.len()).collect(),
            accept_pins: None,
        }
    }

    /// Adopts what an earlier call has learned. If that call got no answer, all nodes race again.
    pub fn take_over(&mut self, earlier: &Self) {
        let was_reached = earlier.has_connection();
        self.order.clone_from(&earlier.order);
        for (node, before) in self.all.iter_mut().zip(earlier.iter()) {
            (node.answered_as, node.certified_seat) = (before.answered_as, before.certified_seat);
            node.standing = match before.standing {
                _ if !was_reached => Standing::Untried,
                // It stays last in the order, and this standing keeps it out of races.
                Standing::Failed => Standing::Connected,
                standing => standing,
            };
        }
    }

    /// Adds the descriptions that another call has got.
    pub fn add_descriptions(&mut self, other: &Self) {
        for (node, theirs) in self.all.iter_mut().zip(other.iter()) {
            if node.info.is_none() && theirs.info.is_some() {
                (node.info, node.seat) = (theirs.info.clone(), theirs.seat);
            }
        }
    }

    pub fn forget_descriptions(&mut self) {
        for node in &mut self.all {
            (node.info, node.seat) = (None, node.endpoint.seat);
        }
    }

    /// Some node's answer to `GET /v1/vault`. All of them agree on the vault's id and key.
    pub fn description(&self) -> Option<&VaultAnswer> {
        self.iter().find_map(|node| node.info.as_ref())
    }

    pub fn has_connection(&self) -> bool {
        self.iter().any(|node| node.standing == Standing::Answered)
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.all.iter()
    }

    pub fn trusted(&self) -> impl Iterator<Item = &Node> {
        self.iter().filter(|node| !node.distrusted)
    }

    /// The positions of the trusted nodes that meet a condition, the nearest first.
    pub fn select(&self, condition: impl Fn(&Node) -> bool) -> Vec<usize> {
        let mut chosen = self.order.clone();
        chosen.retain(|&each| !self[each].distrusted && condition(&self[each]));
        chosen
    }

    /// The trusted nodes whose `Retry-After` is over.
    pub fn ready(&self, now: Millis) -> Vec<usize> {
        self.select(|node| node.retry_at <= now)
    }

    /// The trusted nodes that are not known to be in the data center that an answer came from.
    pub fn other_seats(&self, besides: &[NodeAndSeat]) -> Vec<usize> {
        self.select(|node| !besides.iter().any(|each| node.is_of_seat(*each)))
    }

    /// The ready endpoints of seats that have not answered. A seat's second URL comes last.
    pub fn one_per_seat(&self, now: Millis, answered: &[Source]) -> Vec<usize> {
        let (mut first, mut further): (Vec<usize>, _) = (Vec::new(), Vec::new());
        for endpoint in self.ready(now) {
            let is_its_seat = |seat: Option<u64>| seat.is_some() && seat == self[endpoint].seat;
            if first.iter().any(|each| is_its_seat(self[*each].seat)) {
                further.push(endpoint);
            } else if !answered.iter().any(|each| is_its_seat(each.seat)) {
                first.push(endpoint);
            }
        }
        [first, further].concat()
    }

    /// The trusted nodes that have not answered `GET /v1/vault`.
    pub fn unknown(&self) -> Vec<usize> {
        self.select(|node| node.info.is_none())
    }

    /// The number of data centers whose nodes have answered `GET /v1/vault`. If `pins_count` is
    /// true, the data centers of pinned nodes are included.
    pub fn known_seats(&self, pins_count: bool) -> usize {
        let is_known = |node: &&Node| node.info.is_some() || (pins_count && !node.distrusted);
        let mut seats = Vec::new();
        for node in self.iter().filter(is_known) {
            if !seats.contains(&node.seat) {
                seats.push(node.seat);
            }
        }
        seats.len()
    }

    /// Asks this endpoint after all others, until it answers.
    pub fn ask_last(&mut self, endpoint: usize) {
        self[endpoint].standing = Standing::Failed;
        self.order.retain(|each| *each != endpoint);
        self.order.push(endpoint);
    }

    /// Raises an endpoint's standing, and puts it last among the endpoints of that standing.
    fn promote(&mut self, endpoint: usize, standing: Standing) {
        if self[endpoint].standing > standing {
            self[endpoint].standing = standing;
            self.order.retain(|each| *each != endpoint);
            let better = self
                .order
                .iter()
                .take_while(|each| self[**each].standing <= standing);
            self.order.insert(better.count(), endpoint);
        }
    }

    /// Records that the endpoint has connected, but too late to win the race.
    ///
    /// It is then asked before the endpoints that have not connected at all.
    pub fn note_outrun(&mut self, endpoint: usize) {
        if self[endpoint].standing == Standing::Untried {
            self.promote(endpoint, Standing::Connected);
        }
    }

    /// Records a completed handshake or a response. `is_usable` is false for any status but 200.
    pub fn note_reached(&mut self, endpoint: usize, is_usable: bool) {
        let node = &mut self[endpoint];
        (node.failed_connections, node.obstacle) = (0, None);
        node.answered_as = node.id();
        if is_usable {
            (node.last_error, node.refused_token) = (None, false);
            self.promote(endpoint, Standing::Answered);
        }
    }

    /// Records that a request has ended without a response.
    pub fn note_silence(&mut self, endpoint: usize, silence: Silence, took: Millis) {
        use NoAnswerCause::{Forbidden, Network, NotConnected};
        let (node, obstacle) = (&mut self[endpoint], silence.cause.obstacle());
        // A timeout does not replace an earlier error, which says more about the cause.
        if !silence.cause.is_timeout() || node.last_error.is_none() {
            (node.last_error, node.refused_token) = (Some(silence.description), false);
            (node.obstacle, node.is_behind_cache) = (obstacle, silence.is_cached);
        }
        let has_failed = matches!(silence.cause, NotConnected | Network) || obstacle.is_some();
        node.failed_connections = if silence.cause == Forbidden {
            GIVE_UP_AFTER
        } else if has_failed && took < QUICK_FAILURE_MS {
            node.failed_connections + 1
        } else {
            0
        };
        self.ask_last(endpoint);
    }

    /// Records that the endpoint has given a temporary refusal.
    pub fn note_busy(&mut self, endpoint: usize, retry_at: Millis, is_overloaded: bool) {
        self[endpoint].retry_at = retry_at;
        self.ask_last(endpoint);
        if is_overloaded {
            self[endpoint].has_turned_away = true;
            // Keep using this connection, because a new handshake would add to the overload.
            self.promote(endpoint, Standing::Answered);
        }
    }

    /// Records when the call first sent a request that waits in this node's queue.
    pub fn note_queued(&mut self, endpoint: usize, now: Millis) {
        self[endpoint].queued_at.get_or_insert(now);
    }

    /// Forgets the refusals for overload, because an admitted call has priority everywhere.
    pub fn forget_overload(&mut self) {
        for node in self.all.iter_mut().filter(|node| node.has_turned_away) {
            (node.has_turned_away, node.retry_at) = (false, 0);
        }
    }

    /// Whether two data centers, or all endpoints, have refused the call as overloaded.
    pub fn have_turned_away(&self) -> bool {
        let refusing = self.iter().filter(|node| node.has_turned_away);
        let mut seats = refusing.map(|node| node.certified_seat.or(node.seat).or(node.id()));
        let first = seats.next();
        seats.any(|seat| Some(seat) != first) || self.iter().all(|node| node.has_turned_away)
    }

    /// Whether every connection keeps failing at once, as it does without a network.
    pub fn are_out_of_reach(&self) -> bool {
        self.trusted()
            .all(|node| node.failed_connections >= GIVE_UP_AFTER)
    }

    /// Whether a cache has answered for a node, and that node has not answered since.
    pub fn are_hidden_by_cache(&self) -> bool {
        self.iter()
            .any(|node| node.is_behind_cache && node.last_error.is_some())
    }

    /// The obstacle that more than half of the nodes have, if any.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let all = || self.iter().filter_map(|node| node.obstacle);
        all().find(|one| 2 * all().filter(|other| one == other).count() > self.len())
    }

    /// A text that lists the nodes' last errors, and groups nodes with the same error.
    pub fn errors(&self) -> String {
        let mut errors = Vec::new();
        for (position, node) in self.iter().enumerate() {
            let Some(error) = &node.last_error else {
                continue;
            };
            let is_same = |other: &&Node| other.last_error == node.last_error;
            if self.iter().take(position).any(|other| is_same(&other)) {
                continue;
            }
            errors.push(match self.iter().filter(is_same).count() - 1 {
                0 => format!("{}: {error}", node.name()),
                more => format!("{} and {more} more: {error}", node.name()),
            });
        }
        if errors.is_empty() {
            return "No node has failed".into();
        }
        errors.join("; ")
    }
}

impl Index<usize> for Nodes {
    type Output = Node;

    fn index(&self, endpoint: usize) -> &Node {
        &self.all[endpoint]
    }
}

impl IndexMut<usize> for Nodes {
    fn index_mut(&mut self, endpoint: usize) -> &mut Node {
        &mut self.all[endpoint]
    }
}
