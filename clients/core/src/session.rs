//! One call's dealings with one vault.
//!
//! A session has the nodes, the state, and what the call has cost so far. It checks every answer
//! against the pins and against the newest receipt, which must never go back.

use crate::bytes::{ClusterId, Id, SecretText, base64url};
use crate::crypto;
use crate::effect::NoAnswerCause;
use crate::error::{Charged, Error, ErrorKind, Result, UPDATE, UnavailableReason, excerpt};
use crate::host::{Host, Millis};
use crate::json;
use crate::memory::{Memory, OUTLIVES_CALLS, OfAccount};
use crate::nodes::{Node, Nodes, Source};
use crate::pace::Pace;
use crate::phase::Phase;
use crate::provenance::CACHE_REMEDY;
use crate::state::State;
use crate::storage;
use crate::transport::{Reply, Request, Response, Silence, Stage, Transport};
use crate::wire::{KSF, Message, Problem, Receipt, SUITE, VaultAnswer};

const OTHER_ACCOUNT: &str = "the state belongs to another account, or the token does; check the \
    token, and use a separate state for each account";

/// A response of status 200 that has not been decoded.
pub(crate) struct Answer {
    pub source: Source,
    pub body: SecretText,
    known: Option<Receipt>,
}

/// A node has refused the request, and repeating it there cannot help.
pub(crate) struct Refusal {
    pub source: Source,
    pub problem: Problem,
    pub error: Error,
}

/// What a reply means.
pub(crate) enum Verdict {
    Answer(Answer),
    Refusal(Refusal),
    /// Another try may help.
    Temporary,
    /// It was only to open a connection, and has done so.
    Connected,
    /// It has lost a race after this time, and sent nothing.
    Outrun(Millis),
    /// The node has only responded to the pins.
    AboutPins,
}

/// An answer that has passed the checks.
#[derive(Clone, Copy)]
pub(crate) struct Checked<T> {
    pub value: T,
    pub source: Source,
}

/// Tests an answer against its request, and says what the node has done wrong, if anything.
pub(crate) type Objection<'a, T> = &'a (dyn Fn(&T) -> Option<&'static str> + Sync);

/// What a call knows about the app that has made it.
#[derive(Clone)]
pub(crate) struct Caller {
    pub memory: Memory,
    pub volatile: bool,
    /// The time limit that the app has set.
    pub timeout: Millis,
}

impl Caller {
    /// The state does not outlive the process, and its attempts are kept in the memory.
    #[inline]
    pub fn is_volatile(&self) -> bool {
        OUTLIVES_CALLS && self.volatile
    }
}

pub(crate) struct Session {
    pub host: Host,
    pub caller: Caller,
    /// What this call and earlier ones have learned about the account.
    pub account: OfAccount,
    /// That of the memory of the nodes, when the call began.
    generation: u64,
    pub transport: Transport,
    pub nodes: Nodes,
    pub pace: Pace,
    phase: Phase,
    /// The time limit of this call.
    pub limit: Millis,
    /// Changes are saved by `save`, or at the end of the call.
    pub state: State,
    saved: State,
    /// In the session of the previous vault: the state inside which this one is saved.
    pub outer: Option<State>,
    pub charged: Charged,
    /// A node has refused an attempt, and the host cannot rule out an earlier copy of it.
    pub may_hide_attempt: bool,
    /// The host's platform is known to send such copies.
    pub platform_repeats: bool,
    /// The last node that answered.
    pub last_node: Option<u64>,
    /// The number of data centers that gave the last refusal.
    pub refused_by: usize,
    /// This call has begun its one login at this vault.
    pub has_tried_password: bool,
    /// That login has got the key with the proof of an earlier call.
    pub has_used_saved_proof: bool,
    /// Says which guesses that proof has left counted, if any.
    pub count_warning: Option<String>,
    /// A node has shown a higher restore epoch, which is not confirmed yet.
    pub restore_claimed: bool,
    /// A node has answered for another record than that of the state.
    pub other_account_claimed: bool,
    reason: UnavailableReason,
}

impl Session {
    pub fn new(host: Host, caller: Caller, transport: Transport, mut state: State) -> Result<Self> {
        state.pin_to(&transport.vault)?;
        let mut session = Self {
            account: caller.memory.of_account(transport.role),
            caller,
            generation: 0,
            phase: Phase::Unreached,
            limit: host.time_left(),
            host,
            nodes: Nodes::new(&transport.vault.endpoints),
            transport,
            pace: Pace::default(),
            saved: state.clone(),
            state,
            outer: None,
            charged: Charged::No,
            may_hide_attempt: false,
            platform_repeats: false,
            last_node: None,
            refused_by: 0,
            has_tried_password: false,
            has_used_saved_proof: false,
            count_warning: None,
            restore_claimed: false,
            other_account_claimed: false,
            reason: UnavailableReason::Timeout,
        };
        if OUTLIVES_CALLS {
            session.recall();
        }
        Ok(session)
    }

    /// Begins with what earlier calls have learned about the nodes.
    fn recall(&mut self) {
        self.caller.memory.of_vault(self.transport.role, |known| {
            self.generation = known.generation;
            if let Some(quickest) = known.quickest {
                self.pace.expect(quickest);
            }
            if let Some(nodes) = &known.nodes {
                self.nodes.take_over(nodes);
                self.nodes.add_descriptions(nodes);
            }
        });
        // Another account may have other pins. This call then asks the nodes itself.
        let description = self.nodes.description();
        if description.is_some_and(|info| self.other_vault(info).is_some()) {
            self.nodes.forget_descriptions();
        }
        for (endpoint, retry_at) in self.account.retry_at.iter().enumerate() {
            self.nodes[endpoint].retry_at = (retry_at - self.host.on_clock(0)) as Millis;
        }
    }

    /// Lets no later call rely on what the nodes have said about themselves.
    pub fn distrust_descriptions(&mut self) {
        self.nodes.forget_descriptions();
        self.caller.memory.of_vault(self.transport.role, |known| {
            known.nodes.iter_mut().for_each(Nodes::forget_descriptions);
        });
    }

    /// Drops all attempts, none of which is needed any more: each allows offline guesses.
    pub fn forget_attempts(&mut self) {
        self.state.forget_attempts();
        if self.caller.is_volatile() {
            self.caller
                .memory
                .take_attempts(self.account.registration_id);
        }
    }

    /// The time on the host's clock.
    pub fn clock(&self) -> f64 {
        self.host.on_clock(self.host.now())
    }

    /// The pinned id, or the one on which all nodes that were asked agree.
    pub fn cluster_id(&self) -> Result<ClusterId> {
        let described = self.nodes.description().map(|info| info.cluster_id);
        let known = self.state.pins.cluster_id.or(described);
        known.ok_or_else(|| ErrorKind::Internal.error("no node has described the vault"))
    }

    pub fn request_id(&self) -> &str {
        &self.transport.request_id
    }

    /// Whether the TLS handshake proves which node answers, so that only one node has to describe
    /// the vault. A public certificate does not, and a bare URL says nothing to compare it with.
    pub fn is_pinned(&self) -> bool {
        let vault = &self.transport.vault;
        vault.ca_pem.is_some() && vault.require_names().is_ok()
    }

    /// The number of data centers that are known to be behind the endpoints.
    pub fn known_seats(&self) -> usize {
        let has_key =
            self.state.pins.opaque_public_key.is_some() && self.nodes.accept_pins != Some(false);
        self.nodes
            .known_seats(self.is_pinned() && (has_key || self.is_described()))
    }

    fn is_described(&self) -> bool {
        self.nodes.description().is_some()
    }

    /// The parameter `pins`, until a node has accepted it or has described the vault.
    pub fn pins_to_send(&self) -> Result<Option<String>> {
        let is_checked = self.nodes.accept_pins == Some(true) || self.is_described();
        let key = self.state.pins.opaque_public_key;
        key.filter(|_| self.is_pinned() && !is_checked)
            .map(|key| Ok(base64url(&crypto::pins_digest(self.cluster_id()?, &key)?)))
            .transpose()
    }

    /// How far this call has come.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Goes on to this phase, unless the call is past it.
    pub fn advance(&mut self, phase: Phase) {
        self.phase = self.phase.max(phase);
        if self.phase == Phase::Admitted {
            self.nodes.forget_overload();
        }
    }

    /// Whether clients of version 0.1.0 may have registered in this vault.
    pub fn nfd_guess(&self) -> bool {
        self.transport.vault.nfd_guess != Some(false)
    }

    /// The public key of each seat, seat 1 first, if the app has them.
    pub fn signing_keys(&self) -> Option<Vec<Id>> {
        self.transport.vault.signing_keys.clone()
    }

    /// The pinned key, or the one on which all nodes that were asked agree.
    pub fn opaque_public_key(&self) -> Option<Id> {
        let info = self.nodes.description();
        let pinned = self.state.pins.opaque_public_key;
        pinned.or(info.map(|info| info.opaque_public_key))
    }

    /// Pins the vault, its OPAQUE key and the record, once cryptography has proven a checked answer.
    pub fn pin(&mut self, record_id: Id) {
        self.state.pins.cluster_id = self.cluster_id().ok();
        self.state.pins.opaque_public_key = self.opaque_public_key();
        self.state.pins.record_id = Some(record_id);
    }

    /// The endpoints that can be asked now, the nearest first.
    pub fn ready(&self) -> Vec<usize> {
        self.nodes.ready(self.host.now())
    }

    pub fn name_of(&self, source: &Source) -> String {
        self.nodes[source.endpoint].name()
    }

    /// The error for a node that has done `what`.
    pub fn tampered(&self, source: &Source, what: &str) -> Error {
        ErrorKind::Tampered.error(format!("{} {what}", self.name_of(source)))
    }

    /// The error of a call that gives up; the vault `what`.
    pub fn unavailable(&self, what: Option<&str>) -> Error {
        let reason = self.reason;
        let what = what.unwrap_or(match reason {
            UnavailableReason::Busy if self.pace.is_overloaded => "is overloaded",
            UnavailableReason::NoQuorum => "is down",
            UnavailableReason::IssuerUnavailable => "cannot check the token",
            _ => "could not answer in time",
        });
        let now = self.host.now();
        let waits = self
            .nodes
            .iter()
            .map(|node| node.retry_at.saturating_sub(now));
        let kind = ErrorKind::Unavailable {
            reason,
            retry_after_ms: waits.filter(|wait| *wait > 0).min(),
        };
        let errors = self.nodes.errors();
        if let Some(obstacle) = self.nodes.obstacle() {
            let mut error = kind.error(format!("the vault cannot be reached ({reason}). {errors}"));
            error.obstacle = Some(obstacle);
            return error.and(obstacle.remedy());
        }
        let error = kind.error(format!("the vault {what} ({reason}). {errors}"));
        match self.reason {
            // Only the nodes know whether an issuer needs time or a repair, and their errors say so.
            UnavailableReason::IssuerUnavailable => error,
            UnavailableReason::Unreachable if self.nodes.are_hidden_by_cache() => {
                error.and(CACHE_REMEDY)
            }
            _ => error.and("Try again"),
        }
    }

    /// The error when all endpoints have been asked, and too few data centers are known.
    pub fn too_few_nodes(&self, seats: usize) -> Error {
        let Some(node) = self.nodes.iter().find(|node| node.distrusted) else {
            return too_few_seats(self.known_seats(), seats);
        };
        let url = &node.endpoint.url;
        if url.matches('/').count() > 2 {
            return ErrorKind::Refused.error(format!(
                "no node answers at {url}; correct the URL's path, or leave it out"
            ));
        }
        ErrorKind::Tampered.error(format!(
            "{url}: {}; check the nodes' addresses, and ask the vault's operator",
            node.last_error.as_deref().unwrap_or_default()
        ))
    }

    /// Saves a changed state, before a step that needs it to be durable.
    ///
    /// If that fails, the session keeps its state, and `otherwise` says what it means for the call.
    pub async fn save(&mut self, state: State, otherwise: &str) -> Result<()> {
        let mut whole = match &self.outer {
            Some(outer) => {
                let mut outer = outer.clone();
                outer.previous = Some(Box::new(state.clone()));
                outer
            }
            None => state.clone(),
        };
        whole.retain_attempts(&|_| !self.caller.is_volatile());
        let saved = storage::save(&self.host, &whole).await;
        saved.map_err(|error| error.and(otherwise))?;
        self.saved = state.clone();
        self.state = state;
        Ok(())
    }

    /// Whether so many data centers are more than one node's word, or all that the app knows.
    pub fn is_confirmed_by(&self, seats: usize) -> bool {
        seats >= self.nodes.len().min(2)
    }

    pub fn has_unsaved_changes(&self) -> bool {
        self.state != self.saved
    }

    /// Records what a reply shows about the node, the link, the phase and the guess.
    pub fn judge(&mut self, reply: Reply, request: &Request) -> Verdict {
        let Reply {
            endpoint,
            known,
            took,
            had_pins,
            ..
        } = reply;
        let response = match reply.response {
            Ok(response) => response,
            Err(silence) => return self.judge_silence(endpoint, silence, took, request),
        };
        let listed = || self.nodes.description()?.seat_of(response.node);
        let source = Source {
            endpoint,
            cluster_id: response.cluster_id,
            node: response.node,
            seat: response.seat.or(self.nodes[endpoint].seat).or_else(listed),
            certified: response.seat.is_some(),
        };
        let node = &mut self.nodes[endpoint];
        (node.answered_as, node.certified_seat) = (Some(source.node), response.seat);
        self.last_node = Some(source.node);
        self.pace.note_answer(took);
        self.nodes.note_reached(endpoint, response.status == 200);
        self.advance(Phase::Reached);
        if response.status != 200 {
            return self.judge_problem(source, &response, had_pins, request);
        }
        self.note_charge(request, Charged::Yes);
        if request.stage == Stage::Begins {
            self.advance(Phase::Admitted);
        }
        if had_pins {
            self.nodes.accept_pins = Some(true);
        }
        Verdict::Answer(Answer {
            source,
            body: response.body,
            known,
        })
    }

    fn judge_silence(
        &mut self,
        endpoint: usize,
        silence: Silence,
        took: Millis,
        request: &Request,
    ) -> Verdict {
        match silence.cause {
            NoAnswerCause::Connected => {
                self.nodes.note_reached(endpoint, true);
                self.advance(Phase::Reached);
                Verdict::Connected
            }
            NoAnswerCause::Outrun => {
                self.pace.expect(took);
                self.nodes.note_outrun(endpoint);
                Verdict::Outrun(took)
            }
            cause => {
                self.nodes.note_silence(endpoint, silence, took);
                if !cause.sent_nothing() {
                    self.note_charge(request, Charged::Unknown);
                }
                if !cause.is_timeout() {
                    self.reason = self.reason.max(UnavailableReason::Unreachable);
                }
                Verdict::Temporary
            }
        }
    }

    fn judge_problem(
        &mut self,
        source: Source,
        response: &Response,
        had_pins: bool,
        request: &Request,
    ) -> Verdict {
        let (problem, status) = (Problem::decode(&response.body), response.status);
        self.note_charge(request, problem.charged.unwrap_or(Charged::Unknown));
        let is_warning = status == 429 && problem.overloaded && response.invites_retry;
        let is_refused = matches!(status, 400 | 404) && problem.code != "not-registered";
        if had_pins && (is_warning || is_refused) {
            self.nodes.accept_pins = Some(is_warning);
            if is_warning {
                self.note_overload();
            }
            return Verdict::AboutPins;
        }
        self.may_hide_attempt |= request.charges && response.may_be_repeated != Some(false);
        self.platform_repeats |= response.may_be_repeated == Some(true);
        let node = &mut self.nodes[source.endpoint];
        node.last_error = Some(problem.summary(status));
        node.refused_token = problem.is_about_the_token();
        if status == 429 || status >= 500 {
            self.nodes
                .note_busy(source.endpoint, response.retry_at, problem.overloaded);
            self.reason = self.reason.max(problem.reason());
            if problem.overloaded {
                self.note_overload();
            }
            return Verdict::Temporary;
        }
        if problem.is_about_the_token() {
            self.nodes.ask_last(source.endpoint); // perhaps its clock is wrong
        }
        let mut error = problem.error(status, &self.name_of(&source));
        error.node = Some(source.node);
        Verdict::Refusal(Refusal {
            source,
            problem,
            error,
        })
    }

    fn note_charge(&mut self, request: &Request, charged: Charged) {
        if request.charges && charged != Charged::No {
            self.charged = self.charged.max(charged);
            self.advance(Phase::Admitted);
        }
    }

    /// A node has said that the vault is overloaded.
    fn note_overload(&mut self) {
        self.pace.is_overloaded = true;
        self.reason = self.reason.max(UnavailableReason::Busy);
        self.advance(Phase::Waiting);
    }

    /// Decodes an answer, and checks it against the state.
    pub fn check<T: Message>(&mut self, answer: &Answer) -> Result<Checked<T>> {
        self.check_with(answer, &|_| None)
    }

    /// As `check`, and against the request.
    pub fn check_with<T: Message>(
        &mut self,
        answer: &Answer,
        objection: Objection<'_, T>,
    ) -> Result<Checked<T>> {
        let source = answer.source;
        let value: T = json::decode(answer.body.as_bytes()).map_err(|cause| {
            self.tampered(&source, &format!("gave a malformed answer ({cause})"))
        })?;
        self.check_record(&source, value.record_id())?;
        if let Some(what) = objection(&value) {
            return Err(self.tampered(&source, what));
        }
        if let Some(receipt) = value.receipt() {
            self.check_receipt(answer, receipt)?;
        }
        Ok(Checked { value, source })
    }

    fn check_record(&mut self, source: &Source, record_id: Option<Id>) -> Result<()> {
        match (self.state.pins.record_id, record_id) {
            (Some(pinned), Some(named)) if pinned != named => {
                self.other_account_claimed = true;
                let what = format!("answered for another record: {OTHER_ACCOUNT}");
                Err(self.tampered(source, &what))
            }
            _ => Ok(()),
        }
    }

    fn check_receipt(&mut self, answer: &Answer, new: Receipt) -> Result<()> {
        if new.cluster_id != self.cluster_id()? {
            return Err(self.tampered(&answer.source, "gave a receipt of another vault"));
        }
        if let Some(old) = answer.known {
            self.other_account_claimed |= new.shard != old.shard;
            refuse_going_back(&self.name_of(&answer.source), &old, &new)?;
        }
        match self.state.receipt() {
            // The receipt is saved when three data centers agree on the restore.
            Some(last) if new.restore_epoch > last.restore_epoch => self.restore_claimed = true,
            Some(last) if new.restore_epoch < last.restore_epoch || new.index <= last.index => {}
            _ => self.state.set_receipt(new),
        }
        Ok(())
    }

    /// Keeps a node's answer to `GET /v1/vault`, or marks the node as distrusted.
    pub fn learn(&mut self, answer: &Answer) -> Result<()> {
        let Checked {
            value: info,
            source,
        } = self.check::<VaultAnswer>(answer)?;
        if info.suite != SUITE || info.ksf != KSF {
            return Err(ErrorKind::Refused.error(format!(
                "{} uses {} with {}; this client knows {SUITE} with {KSF}: {UPDATE}",
                self.name_of(&source),
                excerpt(&info.suite),
                excerpt(&info.ksf)
            )));
        }
        if let Some(contradiction) = self.contradiction(&source, &info) {
            let node = &mut self.nodes[source.endpoint];
            (node.last_error, node.distrusted) = (Some(contradiction.into()), true);
        } else if let Some(what) = self.other_vault(&info) {
            return Err(self.tampered(&source, &what));
        } else {
            if info.overloaded {
                self.note_overload();
            }
            let node = &mut self.nodes[source.endpoint];
            (node.seat, node.info) = (info.seat_of(info.node), Some(info));
        }
        Ok(())
    }

    /// How a description of the vault differs from the pins, or from that of the other nodes.
    fn other_vault(&self, info: &VaultAnswer) -> Option<String> {
        if self
            .cluster_id()
            .is_ok_and(|known| known != info.cluster_id)
        {
            return Some(format!(
                "is of vault {}, not the pinned one; check the nodes' addresses and the state",
                info.cluster_id
            ));
        }
        let is_other = ![None, Some(info.opaque_public_key)].contains(&self.opaque_public_key());
        is_other.then(|| {
            "has another OPAQUE public key than the pinned one or the other nodes; do not type a \
             password until the operator explains it"
                .into()
        })
    }

    /// How a node's description of itself differs from what is known about it.
    fn contradiction(&self, source: &Source, info: &VaultAnswer) -> Option<&'static str> {
        // A public certificate names no node, so a later one may have taken the seat.
        let is_public = self.transport.vault.ca_pem.is_none();
        let is_node = info.node == source.node || (is_public && info.node > source.node);
        let seat = info.seat_of(info.node);
        let is_elsewhere = |node: &Node| {
            node.info.is_some() && node.id() == Some(source.node) && node.seat != seat
        };
        if !is_node || info.cluster_id != source.cluster_id {
            Some("it names another node or vault than its certificate or the connection")
        } else if seat.is_none()
            || (source.certified && seat != source.seat)
            || ![None, seat].contains(&self.nodes[source.endpoint].endpoint.seat)
        {
            Some("it names another seat than its certificate or the connection")
        } else if self.nodes.iter().any(is_elsewhere) {
            Some("it has named another seat at another address")
        } else {
            None
        }
    }
}

impl Drop for Session {
    /// Leaves to later calls what this one has learned, also if it was cancelled.
    fn drop(&mut self) {
        if !OUTLIVES_CALLS {
            return;
        }
        let (memory, role) = (&self.caller.memory, self.transport.role);
        for attempt in self.state.attempts().filter(|_| self.caller.is_volatile()) {
            memory.keep_attempt(self.account.registration_id, attempt.clone());
        }
        let retry_at = |node: &Node| self.host.on_clock(node.retry_at);
        self.account.retry_at = self.nodes.iter().map(retry_at).collect();
        memory.set_account(role, std::mem::take(&mut self.account));
        memory.of_vault(role, |known| {
            if known.generation == self.generation {
                if let Some(theirs) = &known.nodes {
                    self.nodes.add_descriptions(theirs);
                }
                known.nodes = Some(self.nodes.clone());
                known.quickest = known.quickest.into_iter().chain(self.pace.quickest).min();
            }
        });
    }
}

pub(crate) fn too_few_seats(found: usize, needed: usize) -> Error {
    ErrorKind::Refused.error(format!(
        "this call needs {needed} data centers, and the endpoints lead to {found}: add endpoints \
         of other data centers"
    ))
}

/// Compares a receipt with one that was known before the request left.
fn refuse_going_back(who: &str, old: &Receipt, new: &Receipt) -> Result<()> {
    if new.shard != old.shard {
        return Err(ErrorKind::Tampered.error(format!(
            "{who} answered from shard {}, but the saved account is in shard {}: \
             {OTHER_ACCOUNT}; if token and state are for the same account, do not rely on the vault \
             until its operator explains it",
            new.shard, old.shard
        )));
    }
    for (name, shown, seen) in [
        ("restore_epoch", new.restore_epoch, old.restore_epoch),
        ("index", new.index, old.index),
        ("version", new.version, old.version),
    ] {
        if shown < seen {
            let error = ErrorKind::RollbackDetected.error(format!(
                "{who} shows {name} {shown} after {seen} was seen: the vault went back in time, \
                 or a node gave a false receipt. Tell its operator before going on. If the \
                 operator rules out a rollback, remove the account's state from this device"
            ));
            // A receipt's version belongs to one record; its other fields belong to the shard.
            return Err(match name {
                "version" => error.and(&format!("Or {OTHER_ACCOUNT}")),
                _ => error,
            });
        }
    }
    Ok(())
}
