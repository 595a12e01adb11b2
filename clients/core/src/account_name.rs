//! Compares the account's name that the app gave with its token (docs/protocol/client.md).
//!
//! Only the token selects the record. The client cannot know which claim the tenant uses, nor
//! whether the name is only a label. So a name that no claim has stops only the calls that would
//! destroy a key.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::value::RawValue;

use crate::error::{ErrorKind, Result};
use crate::host::Host;
use crate::json;

/// What a program passes where the account does not matter.
const PLACEHOLDER: &str = "unused";
/// The longest path that a tenant's `account_claim` can have.
const MAX_CLAIM_DEPTH: u8 = 16;

type Claims = BTreeMap<String, Box<RawValue>>;

/// Checks each token of one call before it is sent.
#[derive(Default)]
pub(crate) struct NameCheck {
    pub name: Option<String>,
    pub destroys_key: bool,
    pub has_refused: bool,
}

impl NameCheck {
    /// Warns of a doubt, or fails if the call could destroy another account's key.
    pub fn check(&mut self, host: &Host, token: &str) -> Result<()> {
        let (Some(name), Some(claims)) = (self.name.as_deref(), claims_of(token)) else {
            return Ok(());
        };
        if name.is_empty() || claims.get("sub").is_some_and(|sub| is_name(sub, name)) {
            return Ok(());
        }
        let may_fit = name == PLACEHOLDER || has_name(&claims, name, MAX_CLAIM_DEPTH);
        if self.destroys_key && !may_fit {
            self.has_refused = true;
            return Err(ErrorKind::Denied.error(
                "the token is not that of the named account, so it may not delete or replace a \
                 key; give that account's token, or the name that the token has",
            ));
        }
        if self.destroys_key || !may_fit {
            host.warn(
                "The account's name is not the token's sub. The call acts on the token's account; \
                 check that this is the one you mean.",
            );
        }
        Ok(())
    }
}

/// The claims, unverified; none if the token is no JWT, which the vault will say.
fn claims_of(token: &str) -> Option<Claims> {
    let payload = token.split('.').nth(1)?.trim_end_matches('=');
    json::decode(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// Whether any claim that a tenant could use names this account.
fn has_name(claims: &Claims, name: &str, depth: u8) -> bool {
    claims
        .values()
        .any(|claim| match json::decode(claim.get().as_bytes()) {
            Ok(inner) => depth > 1 && has_name(&inner, name, depth - 1),
            Err(_) => is_name(claim, name),
        })
}

/// An integer is compared as text, because it may have any size.
fn is_name(claim: &RawValue, name: &str) -> bool {
    let text = claim.get();
    if text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-')
    {
        return text == name;
    }
    json::decode::<String>(text.as_bytes()).is_ok_and(|found| found == name)
}
