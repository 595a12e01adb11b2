//! The vaults of one account, as every call gets them.

use quorumvault_protocol::signed_share;
use serde::{Deserialize, Serialize};

use crate::bytes::{ClusterId, Id};
use crate::error::excerpt;

/// A vault has five nodes; a few more URLs may lead to them.
const MAX_ENDPOINTS: usize = 64;
const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

/// The vaults of one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Connection {
    /// The vault that gets new keys.
    pub current: Vault,
    /// A vault that still keeps keys. Recovering a key moves it (docs/operate/new-vault.md).
    pub previous: Option<Vault>,
    /// A previous vault that is switched off: it is never asked, and its states start anew.
    pub retired: Option<ClusterId>,
    /// The account's name, if the app gave one. Each token is compared with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// What was doubtful in the connection file. Each call reports it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// How to reach and recognise one vault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vault {
    /// Its id. By default, the first one that is proven is pinned.
    pub cluster_id: Option<ClusterId>,
    /// Its nodes. A registration needs three data centers.
    pub endpoints: Vec<Endpoint>,
    /// The only certificate authorities to trust; none if the platform checks the certificates.
    pub ca_pem: Option<String>,
    /// By default, the first key that is proven is pinned.
    pub opaque_public_key: Option<Id>,
    /// Whether a wrong password is tried in NFD too (docs/apps/sdks.md); true by default.
    pub nfd_guess: Option<bool>,
    /// The public keys of the five seats, seat 1 first. With them, a registration does not rely on
    /// TLS alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_keys: Option<Vec<Id>>,
}

/// The address where a node listens for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The URL, without `/v1`.
    pub url: String,
    /// The node's id. By default, its certificate tells it.
    pub node: Option<u64>,
    /// Its data center. By default, the node is asked for it.
    pub seat: Option<u64>,
}

impl Connection {
    /// Checks what the types cannot, and tidies the URLs. The error says what is wrong.
    pub(crate) fn checked(mut self) -> Result<Self, String> {
        if self.previous.is_some() && self.retired.is_some() {
            return Err("it has both `previous` and `retired`; leave out one".into());
        }
        if self.previous_id().is_some() && self.previous_id() == self.current.cluster_id {
            return Err("it names one vault twice; correct it".into());
        }
        self.current.check()?;
        self.previous.as_mut().map_or(Ok(()), Vault::check)?;
        self.refuse_shared_urls()?;
        Ok(self)
    }

    /// Without an authority, only the URL says which node answers and which vault gets the token.
    fn refuse_shared_urls(&self) -> Result<(), String> {
        let vaults = std::iter::once(&self.current).chain(&self.previous);
        let mut seen = Vec::new();
        for vault in vaults.filter(|vault| vault.ca_pem.is_none()) {
            for endpoint in &vault.endpoints {
                let url = endpoint.url.to_ascii_lowercase();
                if seen.contains(&url) {
                    let url = excerpt(&url);
                    return Err(format!("it lists {url} twice; give each node its own URL"));
                }
                seen.push(url);
            }
        }
        Ok(())
    }

    /// The id of the previous or the retired vault.
    pub(crate) fn previous_id(&self) -> Option<ClusterId> {
        let previous = self.previous.as_ref().and_then(|vault| vault.cluster_id);
        previous.or(self.retired)
    }
}

impl Vault {
    /// Fails unless the app has named the vault, and the node and the seat of every endpoint.
    pub(crate) fn require_names(&self) -> Result<(), &'static str> {
        self.cluster_id.ok_or("missing field `cluster_id`")?;
        for endpoint in &self.endpoints {
            endpoint.node.ok_or("missing field `node`")?;
            endpoint.seat.ok_or("missing field `seat`")?;
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), String> {
        if !(1..=MAX_ENDPOINTS).contains(&self.endpoints.len()) {
            return Err(format!("a vault needs 1 to {MAX_ENDPOINTS} endpoints"));
        }
        if let Some(keys) = &self.signing_keys {
            let keys: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
            signed_share::check_keys(&keys).map_err(|error| error.to_string())?;
        }
        let authority = self.ca_pem.as_deref();
        if authority.is_none() {
            self.require_names()?; // a public certificate names no node
        }
        if authority.is_some_and(|pem| !pem.contains("-----BEGIN CERTIFICATE-----")) {
            return Err("the authority has no certificate in PEM".into());
        }
        for (number, endpoint) in self.endpoints.iter_mut().enumerate() {
            endpoint.url = tidy_url(&endpoint.url, authority.is_none()).ok_or_else(|| {
                format!(
                    "endpoints[{number}].url must be one URL https://HOST:PORT, with IPv6 in \
                     brackets; http is only for localhost, without an authority"
                )
            })?;
        }
        Ok(())
    }
}

/// The URL without a slash at its end. The host is left to the resolver: one bad host must not
/// keep a client from the other nodes.
fn tidy_url(url: &str, loopback_may_be_plain: bool) -> Option<String> {
    let (scheme, rest) = url.trim().trim_end_matches('/').split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    let address = rest.split('/').next()?;
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, "443"),
    };
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    let is_host = is_ipv6 || !(host.is_empty() || host.contains(['[', ']', ':']));
    let is_port = !port.starts_with('+') && port.parse::<u16>().is_ok_and(|port| port > 0);
    let is_plain = scheme == "http" && loopback_may_be_plain && LOOPBACK_HOSTS.contains(&host);
    let is_stray =
        |letter: char| "@?#,\\".contains(letter) || letter.is_whitespace() || letter.is_control();
    (is_host && is_port && (scheme == "https" || is_plain) && !rest.contains(is_stray))
        .then(|| format!("{scheme}://{rest}"))
}
