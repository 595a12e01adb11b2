//! Many records or ledger rows in one byte string: `(id[32] ‖ u32be(len value) ‖ value)…`.

use crate::group::Malformed;

pub type Id = [u8; 32];
pub type Pair<'a> = (&'a Id, &'a [u8]);

/// Splits `packed` into its pairs; refuses it if the last one is incomplete.
pub fn pairs(mut packed: &[u8]) -> Result<Vec<Pair<'_>>, Malformed> {
    let mut pairs = Vec::new();
    while !packed.is_empty() {
        let (pair, rest) =
            split_first(packed).ok_or_else(|| Malformed::new("the last pair is incomplete"))?;
        pairs.push(pair);
        packed = rest;
    }
    Ok(pairs)
}

/// The first pair and the bytes after it; None if there is no complete pair.
pub fn split_first(packed: &[u8]) -> Option<(Pair<'_>, &[u8])> {
    let (id, rest) = packed.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (value, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    Some(((id, value), rest))
}

/// Appends a pair; its value must be shorter than 4 GiB.
pub fn push(packed: &mut Vec<u8>, id: &Id, value: &[u8]) {
    packed.extend_from_slice(id);
    packed.extend_from_slice(&(value.len() as u32).to_be_bytes());
    packed.extend_from_slice(value);
}

/// The Raft group of a record, as in `identifiers.py`.
pub fn shard_of(id: &Id, shards: u64) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| id[at])) % shards
}
