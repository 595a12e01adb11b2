//! Turns the refusal of a node into an error, with the next step.

use crate::error::{Charged, Error, ErrorKind, UPDATE, UnavailableReason, excerpt};
use crate::json;
use crate::wire::Problem;

/// Refusals that need confirmation, ordered by the damage of a false one, least first.
const BY_HARM: [&str; 6] = [
    "stale",
    "conflict",
    "superseded",
    "exhausted",
    "not-registered",
    "locked",
];

/// Refusals whose detail ends with the next step. Only the node knows whether a new token helps.
const WITH_NEXT_STEP: [&str; 5] = [
    "token",
    "forbidden",
    "sign-in-required",
    "not-registered",
    "superseded",
];

impl Problem {
    /// Reads the body of a refusal. Any other text, such as a proxy's page, has no code.
    pub fn decode(body: &str) -> Self {
        // The node's HTTP parser says this. The rest of its text quotes the token.
        if body.starts_with("Got more than ") {
            return Self {
                code: "too-large".into(),
                detail: "the token or the URL is too long for a line of HTTP".into(),
                charged: Some(Charged::No),
                ..Self::default()
            };
        }
        if !body.trim_start().starts_with('{') {
            return Self::default(); // serde would read a list as a struct too
        }
        let problem: Self = json::decode(body.as_bytes()).unwrap_or_default();
        Self {
            code: excerpt(&problem.code),
            detail: excerpt(&problem.detail),
            check: problem.check.as_deref().map(excerpt),
            ..problem
        }
    }

    /// Whether a wrong clock of one node can cause this refusal.
    pub fn is_about_the_token(&self) -> bool {
        matches!(self.code.as_str(), "token" | "sign-in-required")
    }

    /// Whether this refusal is believed from one node.
    pub fn is_about_the_request(&self) -> bool {
        matches!(self.code.as_str(), "forbidden" | "malformed" | "too-large")
    }

    /// Orders refusals by the damage of believing a false one.
    pub fn harm(&self) -> Option<usize> {
        BY_HARM.iter().position(|code| *code == self.code)
    }

    /// The cause of a temporary refusal.
    pub fn reason(&self) -> UnavailableReason {
        match self.code.as_str() {
            "busy" => UnavailableReason::Busy,
            "draining" => UnavailableReason::Draining,
            "issuer-unavailable" => UnavailableReason::IssuerUnavailable,
            "ledger-full" => UnavailableReason::LedgerFull,
            "hsm-unavailable" => UnavailableReason::HsmUnavailable,
            "no-quorum" => UnavailableReason::NoQuorum,
            _ => UnavailableReason::Unreachable,
        }
    }

    /// The code and the detail, for messages.
    pub fn summary(&self, status: u16) -> String {
        match (self.code.as_str(), self.detail.as_str()) {
            ("", _) => format!("HTTP {status}"),
            (code, "") => code.into(),
            (code, detail) => format!("{code}: {detail}"),
        }
    }

    /// The error for a final refusal by the node named `who`.
    pub fn error(&self, status: u16, who: &str) -> Error {
        let update = format!("{UPDATE}, or check the endpoint");
        let (kind, next_step) = match (self.code.as_str(), status) {
            ("sign-in-required", _) => (
                ErrorKind::SignInRequired,
                "sign in again and repeat the call with the new token",
            ),
            ("proof-rejected", _) => (
                ErrorKind::Tampered,
                "do not rely on this vault until its operator explains it",
            ),
            ("not-registered", _) => (ErrorKind::NotRegistered, "register first"),
            ("stale" | "conflict", _) => (
                ErrorKind::Conflict,
                "look at the record's status and start the call again",
            ),
            ("superseded", _) => (ErrorKind::Superseded, "type the password again"),
            ("exhausted", _) => (
                ErrorKind::Exhausted,
                "if another device has just sent the right password, try again when it is done; \
                 unless a counted guess turns out to be right, the key is gone for ever",
            ),
            ("locked", _) => (
                ErrorKind::Locked,
                "the old key is gone for ever; register a new one",
            ),
            ("token" | "forbidden", _) | (_, 401 | 403) => (
                ErrorKind::Denied,
                "get a fresh token with the scope of this call",
            ),
            ("too-large", _) => (ErrorKind::Refused, "send a smaller request"),
            _ => (ErrorKind::Refused, update.as_str()),
        };
        let mut error = kind.error(match (self.code.as_str(), self.detail.as_str()) {
            ("", _) | (_, "") => format!("{who} refused ({})", self.summary(status)),
            (code, detail) => format!("{who} refused ({code}): {detail}"),
        });
        error.check.clone_from(&self.check);
        if !self.detail.is_empty() && WITH_NEXT_STEP.contains(&self.code.as_str()) {
            return error;
        }
        error.and(&format!("Next: {next_step}"))
    }
}
