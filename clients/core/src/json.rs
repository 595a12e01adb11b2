//! JSON that may have secrets in it: no error quotes a value, and buffers are wiped.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::error::Category;

use crate::bytes::SecretText;
use crate::error::{ErrorKind, Result, excerpt};

/// More than any request or state has, so that no growing buffer leaves a copy behind.
const BUFFER_BYTES: usize = 16_384;

/// Reads a message to the core.
///
/// # Errors
///
/// [`ErrorKind::InvalidArgument`], with a message that quotes no value.
pub fn from_json<T: DeserializeOwned>(text: &[u8]) -> Result<T> {
    decode(text).map_err(|cause| {
        ErrorKind::InvalidArgument.error(format!("an argument cannot be used: {cause}"))
    })
}

/// Decodes a text; the error says what is wrong with it.
pub(crate) fn decode<T: DeserializeOwned>(text: &[u8]) -> Result<T, String> {
    serde_json::from_slice(text).map_err(|error| describe(&error))
}

/// Says what is wrong, without the value that serde would quote.
fn describe(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let quotes = text.starts_with("invalid ") || text.starts_with("unknown ");
    match text.rsplit_once(", expected ") {
        Some((_, expected)) if quotes => excerpt(&format!("expected {expected}")),
        _ if quotes && error.classify() == Category::Data => "a field is not known".into(),
        _ if text.contains("surrogate") || text.contains("end of hex escape") => {
            "a text contains half a character, which UTF-8 cannot encode".into()
        }
        _ => excerpt(&text),
    }
}

/// Encodes a request or a state.
pub(crate) fn encode(value: &impl Serialize) -> Result<SecretText> {
    let mut text = Vec::with_capacity(BUFFER_BYTES);
    let written = serde_json::to_writer(&mut text, value);
    match (written, String::from_utf8(text)) {
        (Ok(()), Ok(text)) => Ok(text.into()),
        _ => Err(ErrorKind::Internal.error("a message cannot be written as JSON")),
    }
}
