//! Decides whether a certificate is that of the expected node (docs/protocol/client.md, Reaching the vault).
//!
//! The host has verified the chain and the host name. What is left is the node's URI
//! `quorumvault://<cluster>/node/<id>`, and the seat in the subject, by which the node that
//! replaces it is accepted too. This is checked in the handshake, so that a token is never sent to
//! anything else (I11).

use serde::{Deserialize, Serialize};

use crate::bytes::{ClusterId, Secret};
use crate::error::{ErrorKind, Result};

const EXTENSIONS_TAG: u8 = 0xA3;
const VERSION_TAG: u8 = 0xA0;
const URI_TAG: u8 = 0x86;
/// The subject follows the serial number, the algorithm, the issuer and the validity.
const SUBJECT_POSITION: usize = 4;

const ORGANIZATIONAL_UNIT: &[u8] = &[0x55, 0x04, 0x0B];
const SUBJECT_ALTERNATIVE_NAME: &[u8] = &[0x55, 0x1D, 0x11];

/// The node that is expected at a URL. What the app has not named may be anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its vault.
    pub cluster_id: Option<ClusterId>,
    /// Its id.
    pub node: Option<u64>,
    /// Its data center.
    pub seat: Option<u64>,
}

/// The argument of [`check_certificate`].
#[derive(Clone, Debug, Deserialize)]
pub struct CertificateCheck {
    /// The `peer` of the request.
    pub peer: Peer,
    /// The DER of the certificate that the other side presented as its own.
    pub certificate: Secret,
}

/// Accepts the certificate of the expected node, or of a later node in its seat.
///
/// # Errors
///
/// [`ErrorKind::Tampered`] for any other certificate. The host must then send nothing.
pub fn check_certificate(check: CertificateCheck) -> Result<()> {
    check.peer.accept(&check.certificate).map(drop)
}

/// The node that a certificate names.
#[derive(Clone, Copy)]
pub struct Holder {
    /// Its vault.
    pub cluster_id: ClusterId,
    /// Its id.
    pub node: u64,
    /// None in a certificate that was issued without it.
    pub seat: Option<u64>,
}

impl Peer {
    /// Works like [`check_certificate`], and returns the node that the certificate names.
    ///
    /// # Errors
    ///
    /// As [`check_certificate`].
    pub fn accept(&self, certificate: &[u8]) -> Result<Holder> {
        let Some(holder) = holder_of(certificate) else {
            return Err(ErrorKind::Tampered.error("the certificate does not name a vault node"));
        };
        let is_in_seat = holder.seat.is_some() && holder.seat == self.seat;
        let fits = match self.node {
            // Ids only rise, so a client that was given the new id refuses the key of the old node.
            Some(node) => node == holder.node || (is_in_seat && holder.node > node),
            None => is_in_seat || holder.seat.is_none() || self.seat.is_none(),
        };
        if fits && [None, Some(holder.cluster_id)].contains(&self.cluster_id) {
            return Ok(holder);
        }
        let or_any = |name: Option<String>| name.unwrap_or_else(|| "any".into());
        let later = |seat| format!(", or a later node of seat {seat}");
        Err(ErrorKind::Tampered.error(format!(
            "the certificate names node {} of vault {}, but expected is node {} of vault {}{}",
            holder.node,
            holder.cluster_id,
            or_any(self.node.map(|node| node.to_string())),
            or_any(self.cluster_id.map(|id| id.to_string())),
            self.seat.map(later).unwrap_or_default()
        )))
    }
}

fn holder_of(certificate: &[u8]) -> Option<Holder> {
    let signed = Element::first(certificate)?.children()?;
    let mut fields = signed.first()?.children()?;
    fields.retain(|field| field.tag != VERSION_TAG);
    let (cluster_id, node) = node_of(fields.iter().find(|field| field.tag == EXTENSIONS_TAG)?)?;
    let mut holder = Holder {
        cluster_id,
        node,
        seat: None,
    };
    for part in fields.get(SUBJECT_POSITION)?.children()? {
        for attribute in part.children()? {
            let [kind, value] = attribute.children()?[..] else {
                return None;
            };
            if kind.content == ORGANIZATIONAL_UNIT
                && let Some(&[digit @ b'1'..=b'9']) = value.content.strip_prefix(b"seat ")
            {
                holder.seat = Some(u64::from(digit - b'0'));
            }
        }
    }
    Some(holder)
}

/// The cluster and the node in the only URI among the alternative names.
fn node_of(extensions: &Element<'_>) -> Option<(ClusterId, u64)> {
    let mut uris = Vec::new();
    for extension in Element::first(extensions.content)?.children()? {
        let parts = extension.children()?;
        if parts.first()?.content == SUBJECT_ALTERNATIVE_NAME {
            let names = Element::first(parts.last()?.content)?.children()?;
            uris.extend(names.into_iter().filter(|name| name.tag == URI_TAG));
        }
    }
    let [uri] = uris[..] else { return None };
    let uri = std::str::from_utf8(uri.content).ok()?;
    let (cluster, node) = uri.strip_prefix("quorumvault://")?.split_once("/node/")?;
    let cluster_id = ClusterId::parse(cluster)?;
    let is_canonical = cluster_id.to_string() == cluster && !node.starts_with('0');
    is_canonical.then_some((cluster_id, decimal(node.as_bytes())?))
}

fn decimal(digits: &[u8]) -> Option<u64> {
    let number = std::str::from_utf8(digits).ok()?.parse().ok()?;
    digits.iter().all(u8::is_ascii_digit).then_some(number)
}

/// One value of DER (X.690).
#[derive(Clone, Copy)]
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
}

impl<'a> Element<'a> {
    fn first(bytes: &'a [u8]) -> Option<Self> {
        Some(Self::split(bytes)?.0)
    }

    /// The first element, and the bytes after it.
    fn split(bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (tag, length, rest) = match *bytes {
            [tag, length @ ..=0x7F, ref rest @ ..] | [tag, 0x81, length, ref rest @ ..] => {
                (tag, length.into(), rest)
            }
            [tag, 0x82, high, low, ref rest @ ..] => (tag, u16::from_be_bytes([high, low]), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length.into())?;
        Some((Self { tag, content }, rest))
    }

    fn children(&self) -> Option<Vec<Self>> {
        let (mut children, mut rest) = (Vec::new(), self.content);
        while !rest.is_empty() {
            let (child, after) = Self::split(rest)?;
            children.push(child);
            rest = after;
        }
        Some(children)
    }
}
