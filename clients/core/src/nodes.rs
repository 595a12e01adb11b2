//! What one call has learned about the nodes of a vault, and in which order it asks them.

use std::ops::{Index, IndexMut};

use crate::connection::Endpoint;
use crate::error::Obstacle;
use crate::host::Millis;
use crate::wire::VaultAnswer;

/// What a call has seen of an endpoint. It asks the endpoints in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// It has answered a request, or completed a handshake.
    Answered,
    /// It has lost a race, but connected before the untried ones.
    Connected,
    Untried,
    Failed,
}

/// An endpoint, and how it has behaved during this call.
pub(crate) struct Node {
    pub endpoint: Endpoint,
    /// Its answer to `GET /v1/vault`.
    pub info: Option<VaultAnswer>,
    /// The id of the node that has answered here last.
    pub answered_as: Option<u64>,
    /// The seat that the certificate of that node has named.
    pub certified_seat: Option<u64>,
    pub standing: Standing,
    /// In a row, without those that timed out.
    pub failed_connections: u32,
    /// The time from its `Retry-After` header.
    pub retry_at: Millis,
    /// What went wrong last, for error messages.
    pub last_error: Option<String>,
    /// Its last refusal was about the token.
    pub refused_token: bool,
    /// It has contradicted its certificate or a pin, and is not asked again.
    pub distrusted: bool,
    /// That of its last error.
    pub obstacle: Option<Obstacle>,
}

impl Node {
    /// The id of the node that has answered here, or else of the expected one.
    pub fn id(&self) -> u64 {
        self.answered_as.unwrap_or(self.endpoint.node)
    }

    /// Whether it is known to be in the data center that an answer came from.
    pub fn is_of_seat(&self, source: &Source) -> bool {
        self.id() == source.node
            || [Some(self.endpoint.seat), self.certified_seat].contains(&Some(source.seat))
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
    pub node: u64,
    pub seat: u64,
    /// The node's certificate names the seat, so no other node has to confirm it.
    pub certified: bool,
}

impl Source {
    /// Whether the two are different nodes in different data centers.
    pub fn is_independent_of(&self, other: &Self) -> bool {
        self.node != other.node && self.seat != other.seat
    }
}

/// The endpoints of a vault, by their positions in the connection.
pub(crate) struct Nodes {
    all: Vec<Node>,
    /// All positions, the nearest first.
    pub order: Vec<usize>,
}

impl Nodes {
    pub fn new(endpoints: &[Endpoint]) -> Self {
        let node = |endpoint: &Endpoint| Node {
            endpoint: endpoint.clone(),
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
        };
        Self {
            all: endpoints.iter().map(node).collect(),
            order: (0..endpoints.len()).collect(),
        }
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
    pub fn other_seats(&self, source: &Source) -> Vec<usize> {
        self.select(|node| !node.is_of_seat(source))
    }

    /// The trusted nodes that have not answered `GET /v1/vault`.
    pub fn unknown(&self) -> Vec<usize> {
        self.select(|node| node.info.is_none())
    }

    /// The number of data centers whose nodes have answered `GET /v1/vault`, or whose pins count.
    pub fn known_seats(&self, pins_count: bool) -> usize {
        let is_known = |node: &&Node| node.info.is_some() || (pins_count && !node.distrusted);
        let mut seats = Vec::new();
        for node in self.iter().filter(is_known) {
            if !seats.contains(&node.endpoint.seat) {
                seats.push(node.endpoint.seat);
            }
        }
        seats.len()
    }

    /// Asks this endpoint after all others from now on.
    pub fn ask_last(&mut self, endpoint: usize) {
        self[endpoint].standing = Standing::Failed;
        self.order.retain(|each| *each != endpoint);
        self.order.push(endpoint);
    }

    /// Gives an endpoint a better standing, and asks it after those that have it already.
    pub fn place(&mut self, endpoint: usize, standing: Standing) {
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

    /// The obstacle that most nodes have.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let all = || self.iter().filter_map(|node| node.obstacle);
        all().find(|one| 2 * all().filter(|other| one == other).count() > self.len())
    }

    /// Each last error once, with the nodes that had it.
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
