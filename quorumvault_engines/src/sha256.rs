//! SHA-256 (FIPS 180-4) of many messages at once.
//!
//! A processor with AVX2 but without SHA instructions hashes eight messages side by side, one in
//! each lane of its vectors. Every other processor uses the `sha2` crate for one after the other.

use generic_array::GenericArray;

pub type Digest = [u8; 32];
pub const BLOCK_BYTES: usize = 64;
const LANES: usize = 8;
/// With fewer messages left, the idle lanes cost more than the busy ones save.
const MIN_BUSY_LANES: usize = 2;

type State = [u32; 8];
/// One word of every lane.
type Words = [u32; LANES];
type CompressLanes = fn(&mut [Words; 8], &mut [Words; 64]);

const INITIAL: State = fractions_of_roots(2);
const ROUND_CONSTANTS: [u32; 64] = fractions_of_roots(3);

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
        let (mut states, mut schedule) = ([[0; LANES]; 8], [[0; LANES]; 64]);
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
                let block = &lane.blocks[lane.hashed..][..BLOCK_BYTES];
                for (words, word) in schedule.iter_mut().zip(block.chunks_exact(4)) {
                    words[at] = u32::from_le_bytes([word[0], word[1], word[2], word[3]]);
                }
                busy += 1;
            }
            if busy < MIN_BUSY_LANES {
                break;
            }
            compress_lanes(&mut states, &mut schedule);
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
    if is_x86_feature_detected!("avx2") && !is_x86_feature_detected!("sha") {
        #[target_feature(enable = "avx2")]
        unsafe fn with_avx2(states: &mut [Words; 8], schedule: &mut [Words; 64]) {
            compress_lanes(states, schedule);
        }
        // SAFETY: this processor has AVX2, and the function requires nothing else.
        return Some(|states, schedule| unsafe { with_avx2(states, schedule) });
    }
    None
}

/// Section 6.2.2 for one block in each lane, given as the first 16 words of `w`, little-endian.
/// The compiler turns each loop over the lanes into vector instructions.
#[inline(always)]
#[cfg(any(test, target_arch = "x86_64"))]
#[allow(clippy::needless_range_loop, reason = "a lane is a column")]
fn compress_lanes(states: &mut [Words; 8], w: &mut [Words; 64]) {
    for word in w[..16].as_flattened_mut() {
        *word = word.swap_bytes();
    }
    for t in 16..64 {
        for lane in 0..LANES {
            let (x, y) = (w[t - 15][lane], w[t - 2][lane]);
            w[t][lane] = (x.rotate_right(7) ^ x.rotate_right(18) ^ (x >> 3))
                .wrapping_add(y.rotate_right(17) ^ y.rotate_right(19) ^ (y >> 10))
                .wrapping_add(w[t - 7][lane])
                .wrapping_add(w[t - 16][lane]);
        }
    }
    let mut v = *states;
    for (w, k) in w.chunks_exact(4).zip(ROUND_CONSTANTS.chunks_exact(4)) {
        for lane in 0..LANES {
            let mut state = [0; 8];
            for i in 0..8 {
                state[i] = v[i][lane];
            }
            for t in 0..4 {
                state = round(state, w[t][lane].wrapping_add(k[t]));
            }
            for i in 0..8 {
                v[i][lane] = state[i];
            }
        }
    }
    for (word, last) in states.as_flattened_mut().iter_mut().zip(v.as_flattened()) {
        *word = word.wrapping_add(*last);
    }
}

#[inline(always)]
#[cfg(any(test, target_arch = "x86_64"))]
fn round([a, b, c, d, e, f, g, h]: State, input: u32) -> State {
    let t1 = (e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25))
        .wrapping_add(g ^ (e & (f ^ g)))
        .wrapping_add(h.wrapping_add(input));
    let t2 = (a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22))
        .wrapping_add(b ^ ((a ^ b) & (b ^ c)));
    [t1.wrapping_add(t2), a, b, c, d.wrapping_add(t1), e, f, g]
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

            // The lanes, also if this processor does not use them.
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
