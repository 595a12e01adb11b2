//! SHA-256 (FIPS 180-4) of many messages at once.
//!
//! A processor with AVX2 but without SHA instructions hashes eight messages side by side, one in
//! each lane of its vectors. Every other processor uses the `sha2` crate for one after the other.

#[cfg(target_arch = "x86_64")]
mod x86;

use generic_array::GenericArray;

pub type Digest = [u8; 32];
pub const BLOCK_BYTES: usize = 64;
const LANES: usize = 8;
/// With fewer messages left, the idle lanes cost more than the busy ones save.
const MIN_BUSY_LANES: usize = 2;

type State = [u32; 8];
/// One word of every lane.
type Words = [u32; LANES];
type Blocks = [[u8; BLOCK_BYTES]; LANES];
type CompressLanes = fn(&mut [Words; 8], &Blocks);

const INITIAL: State = fractions_of_roots(2);

/// The first 32 bits of the fractional parts of a root of the first primes (sections 4.2.2, 5.3.3).
const fn fractions_of_roots<const N: usize>(degree: u32) -> [u32; N] {
    let (mut fractions, mut found, mut number) = ([0; N], 0, 2u128);
    while found < N {
        let mut divisor = 2;
        while number % divisor != 0 {
            divisor += 1;
        }
        if divisor == number {
            let (mut root, mut bit) = (0u128, 1 << 36);
            while bit > 0 {
                if (root | bit).pow(degree) <= number << (32 * degree) {
                    root |= bit;
                }
                bit >>= 1;
            }
            fractions[found] = root as u32;
            found += 1;
        }
        number += 1;
    }
    fractions
}

/// The digests of messages that are given in `N` parts each.
pub fn many<'a, const N: usize>(messages: impl IntoIterator<Item = [&'a [u8]; N]>) -> Vec<Digest> {
    Prefix::EMPTY.digests(messages, |parts, out| {
        parts.iter().for_each(|part| out.extend_from_slice(part));
    })
}

/// The state after whole blocks with which all messages begin.
pub struct Prefix {
    state: State,
    bytes: usize,
}

impl Prefix {
    const EMPTY: Self = Self {
        state: INITIAL,
        bytes: 0,
    };

    pub fn new(block: &[u8; BLOCK_BYTES]) -> Self {
        Self {
            state: compress(INITIAL, block),
            bytes: BLOCK_BYTES,
        }
    }

    /// For each item, the digest of the prefix and of the bytes that `write` appends for it.
    pub fn digests<T>(
        &self,
        items: impl IntoIterator<Item = T>,
        write: impl Fn(T, &mut Vec<u8>),
    ) -> Vec<Digest> {
        let mut items = items.into_iter().fuse();
        let mut digests = Vec::with_capacity(items.size_hint().0);
        let mut next = |blocks: &mut Vec<u8>| {
            blocks.clear();
            let item = items.next()?;
            blocks.reserve(16 * BLOCK_BYTES);
            write(item, blocks);
            self.pad(blocks);
            Some(())
        };
        if let Some(compress_lanes) = fastest_lanes() {
            self.side_by_side(compress_lanes, &mut next, &mut digests);
        } else {
            let mut blocks = Vec::new();
            while next(&mut blocks).is_some() {
                digests.push(digest(compress(self.state, &blocks)));
            }
        }
        digests
    }

    fn pad(&self, message: &mut Vec<u8>) {
        let bits = 8 * (self.bytes + message.len()) as u64;
        message.push(0x80);
        message.resize((message.len() + 8).next_multiple_of(BLOCK_BYTES) - 8, 0);
        message.extend_from_slice(&bits.to_be_bytes());
    }

    /// A lane takes the `next` padded message as soon as it has finished one.
    fn side_by_side(
        &self,
        compress_lanes: CompressLanes,
        next: &mut dyn FnMut(&mut Vec<u8>) -> Option<()>,
        digests: &mut Vec<Digest>,
    ) {
        let mut lanes: [Lane; LANES] = Default::default();
        let (mut states, mut blocks) = ([[0; LANES]; 8], [[0; BLOCK_BYTES]; LANES]);
        let state_of = |states: &[Words; 8], at: usize| std::array::from_fn(|i| states[i][at]);
        loop {
            let mut busy = 0;
            for (at, lane) in lanes.iter_mut().enumerate() {
                if lane.hashed >= lane.blocks.len() {
                    if let Some(message) = lane.message.take() {
                        digests[message] = digest(state_of(&states, at));
                    }
                    if next(&mut lane.blocks).is_none() {
                        continue;
                    }
                    (lane.message, lane.hashed) = (Some(digests.len()), 0);
                    digests.push(Digest::default());
                    for (words, word) in states.iter_mut().zip(&self.state) {
                        words[at] = *word;
                    }
                }
                blocks[at].copy_from_slice(&lane.blocks[lane.hashed..][..BLOCK_BYTES]);
                busy += 1;
            }
            if busy < MIN_BUSY_LANES {
                break;
            }
            compress_lanes(&mut states, &blocks);
            lanes.iter_mut().for_each(|lane| lane.hashed += BLOCK_BYTES);
        }
        for (at, lane) in lanes.iter().enumerate() {
            if let Some(message) = lane.message {
                let rest = &lane.blocks[lane.hashed..];
                digests[message] = digest(compress(state_of(&states, at), rest));
            }
        }
    }
}

#[derive(Default)]
struct Lane {
    /// The position of its message among all; None while it is idle.
    message: Option<usize>,
    blocks: Vec<u8>,
    hashed: usize,
}

fn compress(mut state: State, blocks: &[u8]) -> State {
    for block in blocks.chunks_exact(BLOCK_BYTES) {
        sha2::compress256(
            &mut state,
            std::slice::from_ref(GenericArray::from_slice(block)),
        );
    }
    state
}

fn digest(state: State) -> Digest {
    let mut digest = Digest::default();
    for (bytes, word) in digest.chunks_exact_mut(4).zip(&state) {
        bytes.copy_from_slice(&word.to_be_bytes());
    }
    digest
}

fn fastest_lanes() -> Option<CompressLanes> {
    #[cfg(target_arch = "x86_64")]
    if !is_x86_feature_detected!("sha") {
        return x86::available().next();
    }
    None
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn any_number_of_messages_of_any_length_hash_as_in_sha2() {
        for count in (0..20).chain([331]) {
            let message = |n: usize| (0..n * 97 % 331).map(|i| (i * n + count) as u8).collect();
            let messages: Vec<Vec<u8>> = (0..count).map(message).collect();
            let wanted: Vec<Digest> = messages.iter().map(|m| Sha256::digest(m).into()).collect();
            let halves = messages.iter().map(|m| m.split_at(m.len() / 2).into());
            assert_eq!(many::<2>(halves), wanted);

            #[cfg(target_arch = "x86_64")]
            for compress_lanes in x86::available() {
                let (mut rest, mut found) = (messages.iter(), Vec::new());
                let mut next = |blocks: &mut Vec<u8>| {
                    blocks.clone_from(rest.next()?);
                    Prefix::EMPTY.pad(blocks);
                    Some(())
                };
                Prefix::EMPTY.side_by_side(compress_lanes, &mut next, &mut found);
                assert_eq!(found, wanted);
            }
        }
    }
}
