//! Sends a request to the nodes of one vault, with the account's token, and renews that token once.

use crate::account_name::NameCheck;
use crate::bytes::{ClusterId, Secret, SecretText};
use crate::certificate::Peer;
use crate::connection::Vault;
use crate::effect::{
    Effect, EffectId, EffectResult, Headers, HttpRequest, NoAnswerCause, Race, VaultRole,
};
use crate::error::{ErrorKind, Result, excerpt};
use crate::host::{Finished, Host, Millis, Running, failure};
use crate::provenance::{REFRESH_PAUSES_MS, doubtful_id, is_cached, is_foreign};
use crate::wire::{Problem, Receipt};

const MAX_RETRY_AFTER_S: u64 = 3_600;
/// The largest honest answer (a wrapped key, or the table of nodes) stays below 8 KiB.
const MAX_ANSWER_BYTES: usize = 65_536;
/// The most that a tenant can allow.
const MAX_TOKEN_BYTES: usize = 16_384;
/// The end of a final deletion's URL.
const FINAL: &str = "&final=true";

/// What a request means to an overloaded vault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// An attempt, or the start of a registration.
    Begins,
    /// A proof, or the PUT or activation of a registration.
    Finishes,
    Other,
}

/// An HTTP request that any node can answer, and that is safe to repeat.
#[derive(Clone)]
pub(crate) struct Request {
    method: &'static str,
    path: String,
    body: Option<SecretText>,
    pub needs_token: bool,
    /// The node may count a guess.
    pub charges: bool,
    /// It is an earlier call's attempt, which may be the only way to the key. It is sent until a
    /// node responds, even if the vault is overloaded (I13).
    pub must_be_sent: bool,
    pub stage: Stage,
    /// The host opens a connection and keeps it, in place of sending this request.
    pub connect_only: bool,
    /// It is a deletion that nobody is to undo.
    pub is_final: bool,
}

impl Request {
    pub fn new(method: &'static str, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            body: None,
            needs_token: true,
            charges: false,
            must_be_sent: false,
            stage: Stage::Other,
            connect_only: false,
            is_final: false,
        }
    }

    pub fn get_record() -> Self {
        Self::new("GET", "/v1/record")
    }

    /// Whether it is one of the requests with which a call begins.
    fn takes_pins(&self) -> bool {
        self.stage == Stage::Begins || (self.method == "GET" && self.path == "/v1/record")
    }

    pub fn with_body(mut self, json: &[u8]) -> Self {
        self.body = Some(String::from_utf8_lossy(json).into_owned().into());
        self
    }
}

/// What came back from one endpoint.
pub(crate) struct Reply {
    pub endpoint: usize,
    /// The newest receipt that was known when the request left.
    pub known: Option<Receipt>,
    /// The time from the start of the request to its end.
    pub took: Millis,
    pub had_pins: bool,
    /// It was a GET that was not to wait for a cache.
    pub could_wait_for_cache: bool,
    pub response: Result<Response, Silence>,
}

impl Reply {
    pub fn status(&self) -> Option<u16> {
        self.response.as_ref().ok().map(|response| response.status)
    }

    fn is_malformed(&self) -> bool {
        matches!(&self.response, Ok(it) if Problem::decode(&it.body).code == "malformed")
    }

    pub fn is_cached(&self) -> bool {
        matches!(&self.response, Err(silence) if silence.is_cached)
    }
}

/// An HTTP response.
pub(crate) struct Response {
    pub status: u16,
    pub body: SecretText,
    /// The time before which the node does not want to be asked again.
    pub retry_at: Millis,
    /// Its `Retry-After` is zero.
    pub invites_retry: bool,
    pub cluster_id: ClusterId,
    /// The node that the certificate names, or the app if the platform checks the certificates.
    pub node: u64,
    /// The seat that is named in the same way.
    pub seat: Option<u64>,
    pub may_be_repeated: Option<bool>,
    /// Its id, if that may be a cache's.
    doubt: Option<String>,
}

/// Why no HTTP response came.
pub(crate) struct Silence {
    pub cause: NoAnswerCause,
    pub description: String,
    /// A cache has answered in place of the node.
    pub is_cached: bool,
}

impl Silence {
    fn new(cause: NoAnswerCause, detail: Option<&str>) -> Self {
        let what = match cause {
            NoAnswerCause::NotConnected | NoAnswerCause::Outrun | NoAnswerCause::Proxy => {
                "cannot connect"
            }
            NoAnswerCause::Forbidden => "the app may not connect to it",
            NoAnswerCause::Connected => "only connected",
            NoAnswerCause::ConnectTimeout => "no connection in time",
            NoAnswerCause::Certificate | NoAnswerCause::CertificateDates => {
                "its certificate was refused"
            }
            NoAnswerCause::Timeout => "no answer in time",
            NoAnswerCause::Lost => "connection lost",
            NoAnswerCause::TooLarge => "its answer is too long",
            NoAnswerCause::Network => "the request failed",
        };
        let description = match detail {
            Some(detail) if !detail.is_empty() => format!("{what} ({})", excerpt(detail)),
            _ => what.into(),
        };
        Self {
            cause,
            description,
            is_cached: false,
        }
    }

    fn after_cached_answer() -> Self {
        Self {
            cause: NoAnswerCause::Lost,
            description: "a cache has answered in its place".into(),
            is_cached: true,
        }
    }

    /// The node may have got the request all the same.
    fn after_foreign_answer(status: u16) -> Self {
        Self {
            cause: NoAnswerCause::Lost,
            description: format!(
                "a cache, a proxy or another server has answered in its place (status {status})"
            ),
            is_cached: false,
        }
    }
}

/// A request that is under way to one endpoint. Dropping it cancels the request.
pub(crate) struct Sending {
    pub endpoint: usize,
    pub began: Millis,
    /// It has used up the patience.
    pub is_overdue: bool,
    known: Option<Receipt>,
    http: HttpRequest,
    /// If it is a GET, it is repeated while a cache answers it, which may refresh itself.
    pub waits_for_cache: bool,
    /// How often it was repeated for a cache.
    repetitions: usize,
    /// What runs is the pause before such a repetition.
    is_pausing: bool,
    /// The id of the first response, if this request was sent again to see whether that changes.
    doubted: Option<String>,
    /// None if no time was left.
    running: Option<Running>,
    has_first_token: bool,
    /// The parameter `pins` that it has.
    pub pins: Option<String>,
}

impl Sending {
    fn id(&self) -> Option<EffectId> {
        self.running.as_ref().map(|running| running.id)
    }
}

/// The way to one vault during one call.
pub(crate) struct Transport {
    host: Host,
    pub vault: Vault,
    pub role: VaultRole,
    pub request_id: String,
    pub name_check: NameCheck,
    token: Option<SecretText>,
    renewed: bool,
    /// The endpoints that have refused the option `final`. Every deletion is final at an older node.
    refused_final: Vec<usize>,
}

impl Transport {
    pub fn new(host: Host, vault: Vault, role: VaultRole, request_id: String) -> Self {
        Self {
            host,
            vault,
            role,
            request_id,
            name_check: NameCheck::default(),
            token: None,
            renewed: false,
            refused_final: Vec::new(),
        }
    }

    /// Asks the app for the token, if the request needs it and the call has none.
    async fn get_token(&mut self, request: &Request) -> Result<()> {
        if request.needs_token && self.token.is_none() && self.host.time_left() > 0 {
            let token = self.ask_for_token().await?;
            self.name_check.check(&self.host, &token)?;
            self.token = Some(token);
        }
        Ok(())
    }

    /// Starts to send. It waits only for the token.
    pub async fn begin(
        &mut self,
        request: &Request,
        endpoint: usize,
        race: Option<Race>,
        known: Option<Receipt>,
        pins: Option<String>,
    ) -> Result<Sending> {
        self.get_token(request).await?;
        let timeout_ms = self.host.time_left();
        let can_send = timeout_ms > 0 && (self.token.is_some() || !request.needs_token);
        let mut http = self.http_request(request, endpoint, timeout_ms, race);
        if request.is_final && !self.refused_final.contains(&endpoint) {
            http.url.push_str(FINAL);
        }
        let pins = pins.filter(|_| request.takes_pins());
        if let Some(pins) = &pins {
            let separator = if request.path.contains('?') { '&' } else { '?' };
            http.url = format!("{}{separator}pins={pins}", http.url);
        }
        Ok(Sending {
            endpoint,
            began: self.host.now(),
            known,
            is_overdue: false,
            pins,
            http: http.clone(),
            waits_for_cache: false,
            repetitions: 0,
            is_pausing: false,
            doubted: None,
            running: can_send.then(|| self.host.start(Effect::Send(http))),
            has_first_token: request.needs_token && !self.renewed,
        })
    }

    /// Takes out of `open` the first request to one of these endpoints that ends; none at `until`.
    ///
    /// If a node refuses the call's first token, the request is sent to it again with a new one.
    /// If it refuses the option `final`, the request is sent to it again without that option.
    /// A GET is also sent again if its response may be a cache's.
    pub async fn wait(
        &mut self,
        request: &Request,
        open: &mut Vec<Sending>,
        endpoints: &[usize],
        until: Millis,
    ) -> Result<Option<Reply>> {
        loop {
            let Some((position, reply)) = self.first_to_end(open, endpoints, until).await else {
                return Ok(None);
            };
            if self.repeats_for_cache(&mut open[position], &reply) {
                continue;
            }
            let ended = open.remove(position);
            let doubt = reply.response.as_ref().ok().and_then(|it| it.doubt.clone());
            if doubt.is_some() && ended.doubted.is_none() && request.method == "GET" {
                let again = self.begin(request, reply.endpoint, None, reply.known, ended.pins);
                let again = Sending {
                    began: ended.began,
                    is_overdue: ended.is_overdue,
                    waits_for_cache: ended.waits_for_cache,
                    doubted: doubt,
                    ..again.await?
                };
                open.insert(position, again);
                continue;
            }
            if ended.http.url.ends_with(FINAL) && reply.is_malformed() {
                self.refused_final.push(reply.endpoint);
            } else if !ended.has_first_token || reply.status() != Some(401) {
                return Ok(Some(reply));
            } else if !self.renewed {
                (self.token, self.renewed) = (None, true); // it may have expired during this call
            }
            let again = self.begin(request, reply.endpoint, None, reply.known, ended.pins);
            open.push(Sending {
                waits_for_cache: ended.waits_for_cache,
                ..again.await?
            });
        }
    }

    /// Starts the pause after a cached answer to a GET, or the repetition after that pause.
    ///
    /// A cache that refreshes itself after it has answered soon holds the answer to this request.
    /// So the repetition has the same id.
    fn repeats_for_cache(&self, sending: &mut Sending, reply: &Reply) -> bool {
        let left = self.host.time_left();
        let effect = if sending.is_pausing {
            sending.repetitions += 1;
            Effect::Send(HttpRequest {
                timeout_ms: left,
                connect_timeout_ms: left,
                race: None,
                ..sending.http.clone()
            })
        } else {
            let may_wait = sending.waits_for_cache && sending.http.method == "GET";
            match REFRESH_PAUSES_MS.get(sending.repetitions) {
                // The call must still have the time to name the cache.
                Some(&ms) if may_wait && reply.is_cached() && 2 * ms < left => Effect::Sleep { ms },
                _ => return false,
            }
        };
        sending.is_pausing = !sending.is_pausing;
        sending.running = (left > 0).then(|| self.host.start(effect));
        left > 0
    }

    async fn first_to_end(
        &self,
        open: &[Sending],
        endpoints: &[usize],
        until: Millis,
    ) -> Option<(usize, Reply)> {
        let reply = |sending: &Sending, at: Millis, response| Reply {
            endpoint: sending.endpoint,
            known: sending.known,
            took: at - sending.began,
            had_pins: sending.pins.is_some(),
            could_wait_for_cache: sending.http.method == "GET" && !sending.waits_for_cache,
            response,
        };
        let mut ids = Vec::new();
        for (position, each) in open.iter().enumerate() {
            match &each.running {
                _ if !endpoints.contains(&each.endpoint) => {}
                Some(running) => ids.push(running.id),
                None => {
                    let late =
                        Silence::new(NoAnswerCause::ConnectTimeout, Some("no time was left"));
                    return Some((position, reply(each, each.began, Err(late))));
                }
            }
        }
        let ms = until.saturating_sub(self.host.now());
        let timer = self.host.start(Effect::Sleep { ms });
        ids.push(timer.id);
        let finished = self.host.first_of(&ids).await;
        let has_ended = |each: &Sending| each.id() == Some(finished.id);
        let position = open.iter().position(has_ended)?;
        let (sending, at) = (&open[position], finished.at);
        let response = self.response(sending, finished);
        Some((position, reply(sending, at, response)))
    }

    fn peer(&self, endpoint: usize) -> Peer {
        let endpoint = &self.vault.endpoints[endpoint];
        Peer {
            cluster_id: self.vault.cluster_id,
            node: endpoint.node,
            seat: endpoint.seat,
        }
    }

    fn http_request(
        &self,
        request: &Request,
        endpoint: usize,
        timeout_ms: Millis,
        race: Option<Race>,
    ) -> HttpRequest {
        let token = self.token.as_ref().filter(|_| request.needs_token);
        let mut request_id = format!("{}.{:08x}", self.request_id, self.host.new_id());
        if request.charges {
            // An overloaded node needs the remaining time (I14). A header of its own could fail a
            // browser's preflight, and earlier nodes refuse unknown fields and parameters.
            request_id = format!("{request_id}.{timeout_ms}ms");
        }
        let headers = Headers {
            authorization: token.map(|token| ["Bearer ", token].concat().into()),
            content_type: request.body.as_ref().and(Some("application/json")),
            request_id,
        };
        HttpRequest {
            vault: self.role,
            endpoint,
            method: request.method,
            url: format!("{}{}", self.vault.endpoints[endpoint].url, request.path),
            headers,
            body: request.body.clone(),
            timeout_ms,
            connect_timeout_ms: timeout_ms,
            max_answer_bytes: MAX_ANSWER_BYTES,
            peer: self.peer(endpoint),
            race,
            connect_only: request.connect_only,
        }
    }

    fn response(&self, sending: &Sending, finished: Finished) -> Result<Response, Silence> {
        match finished.result {
            EffectResult::Answer { body, .. } if body.len() > MAX_ANSWER_BYTES => {
                Err(Silence::new(NoAnswerCause::TooLarge, None))
            }
            EffectResult::Answer {
                status,
                body,
                retry_after,
                request_id,
                certificate,
                may_be_repeated,
            } => {
                let sent_id = &sending.http.headers.request_id;
                let ids = request_id.as_ref().unwrap_or(sent_id);
                let doubt = doubtful_id(sent_id, ids, status);
                let is_still_old = (sending.repetitions > 0 && !ids.contains(sent_id.as_str()))
                    || (doubt.is_some() && doubt == sending.doubted);
                if is_cached(sent_id, ids) || is_still_old {
                    return Err(Silence::after_cached_answer());
                }
                if is_foreign(sent_id, ids, status, &body) {
                    return Err(Silence::after_foreign_answer(status));
                }
                let (cluster_id, node, seat) = self.identify(sending.endpoint, certificate)?;
                let wait_s = retry_after.and_then(|text| text.parse::<u64>().ok());
                Ok(Response {
                    status,
                    body,
                    retry_at: finished.at + wait_s.unwrap_or(0).min(MAX_RETRY_AFTER_S) * 1000,
                    invites_retry: wait_s == Some(0),
                    cluster_id,
                    node,
                    seat,
                    may_be_repeated,
                    doubt,
                })
            }
            EffectResult::NoAnswer {
                cause,
                detail,
                description,
            } => {
                let mut silence = Silence::new(cause, detail.as_deref());
                silence.description = description.unwrap_or(silence.description);
                Err(silence)
            }
            EffectResult::Failed { detail, .. } => {
                Err(Silence::new(NoAnswerCause::Network, detail.as_deref()))
            }
            _ => Err(Silence::new(NoAnswerCause::Network, None)),
        }
    }

    /// The vault, node and seat that a certificate names. The request has left in any case.
    fn identify(
        &self,
        endpoint: usize,
        certificate: Option<Secret>,
    ) -> Result<(ClusterId, u64, Option<u64>), Silence> {
        let peer = self.peer(endpoint);
        if let (None, Some(id), Some(node)) = (&self.vault.ca_pem, peer.cluster_id, peer.node) {
            return Ok((id, node, peer.seat));
        }
        let lost = |detail: &str| Silence::new(NoAnswerCause::Lost, Some(detail));
        let certificate = certificate.ok_or_else(|| lost("no certificate was seen"))?;
        match peer.accept(&certificate) {
            Ok(holder) => Ok((holder.cluster_id, holder.node, holder.seat)),
            Err(error) => Err(lost(&error.message)),
        }
    }

    async fn ask_for_token(&mut self) -> Result<SecretText> {
        let running = self.host.start(Effect::Token {
            vault: self.role,
            renew: self.renewed,
        });
        let asked = self.host.wait_in_time(running, "the app's token function");
        match asked.await? {
            EffectResult::Token { token, is_fixed } => {
                self.renewed |= is_fixed;
                bare_token(&token)
            }
            other => Err(failure(
                ErrorKind::TokenFailed,
                "the app's token function failed",
                &other,
            )),
        }
    }
}

fn bare_token(given: &str) -> Result<SecretText> {
    let given = given.trim().trim_start_matches('\u{FEFF}');
    let bare = given
        .strip_prefix("Bearer ")
        .or(given.strip_prefix("bearer "));
    let token = bare.unwrap_or(given).trim_start_matches(' ');
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(ErrorKind::Denied.error(
            "the token is empty, or has spaces, line breaks or characters other than ASCII in it: \
             check where it comes from",
        ));
    }
    if token.len() > MAX_TOKEN_BYTES {
        return Err(ErrorKind::Denied.error(format!(
            "the token has {} bytes, and no vault takes over {MAX_TOKEN_BYTES}: have its issuer \
             leave out claims, such as groups",
            token.len()
        )));
    }
    Ok(token.into())
}
