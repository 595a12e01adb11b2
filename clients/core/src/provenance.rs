//! Tells a node's new answer from a cache's old one, and from a page that a proxy has made.
//!
//! A node returns the `X-Request-Id` that it gets, but proxies replace, drop, repeat and shorten that
//! header. So an answer is accepted without the id, but not with the id of another request. The
//! rules are in docs/protocol/client.md, "Proxies and caches".

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::host::Millis;
use crate::json;
use crate::wire::Problem;

/// Every successful answer of the client API has one of these fields.
const FIELDS_OF_NODES: [&str; 5] = ["cluster_id", "era", "receipt", "account_key", "gaps"];

/// The pauses before each repetition of a GET that a cache has answered.
pub(crate) const REFRESH_PAUSES_MS: [Millis; 6] = [50, 100, 200, 400, 800, 1_600];

pub(crate) const CACHE_REMEDY: &str = "Ask the vault's operator to keep the nodes out of the cache \
    of their proxy. A web app must also keep them out of the cache of the service worker, which may \
    answer while the device is offline";

/// Whether this response belongs to another request.
#[must_use]
pub fn is_cached(sent_id: &str, returned_ids: &str) -> bool {
    other_ids(sent_id, returned_ids).any(is_sdk_id)
}

/// Whether this response was not written by a node.
#[must_use]
pub fn is_foreign(sent_id: &str, returned_ids: &str, status: u16, body: &str) -> bool {
    if returned_ids.contains(sent_id) && (status == 200 || is_temporary(status)) {
        return false;
    }
    if status == 200 {
        let fields: BTreeMap<String, Box<RawValue>> =
            json::decode(body.as_bytes()).unwrap_or_default();
        return !FIELDS_OF_NODES
            .iter()
            .any(|name| fields.contains_key(*name));
    }
    let problem = Problem::decode(body);
    problem.code.is_empty() || problem.charged.is_none()
}

/// Returns the response's request id if it is unclear whether it comes from a cache.
///
/// An id that a proxy or a node has generated does not show which request it was made for. The caller
/// finds out by repeating the GET, because only a cache returns the same id again.
#[must_use]
pub fn doubtful_id(sent_id: &str, returned_ids: &str, status: u16) -> Option<String> {
    if returned_ids.contains(sent_id) || is_temporary(status) {
        return None;
    }
    other_ids(sent_id, returned_ids)
        .find(|id| is_bare_id(id))
        .map(String::from)
}

fn other_ids<'a>(sent_id: &'a str, returned_ids: &'a str) -> impl Iterator<Item = &'a str> {
    let ids = returned_ids.split(',').map(str::trim);
    ids.filter(move |id| !sent_id.starts_with(id))
}

fn is_bare_id(id: &str) -> bool {
    matches!(id.len(), 16 | 32) && is_hex(id)
}

fn is_sdk_id(id: &str) -> bool {
    id.split_once('.').is_some_and(|(call, rest)| {
        let part = match rest.split_once('.') {
            Some((part, time_left)) if time_left.ends_with("ms") => part,
            _ => rest,
        };
        is_bare_id(call) && matches!(part.len(), 1..=8) && is_hex(part)
    })
}

fn is_hex(text: &str) -> bool {
    text.bytes()
        .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_temporary(status: u16) -> bool {
    status == 429 || status >= 500
}
