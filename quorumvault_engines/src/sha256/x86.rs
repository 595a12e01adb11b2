//! FIPS 180-4, section 6.2.2, for one block in each lane of a 256-bit vector.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32 as add, _mm256_and_si256 as and, _mm256_extract_epi32 as extract,
    _mm256_or_si256 as or, _mm256_permute2x128_si256 as join, _mm256_set1_epi32 as splat,
    _mm256_setr_epi32, _mm256_shuffle_epi8 as shuffle, _mm256_slli_epi32 as shift_left,
    _mm256_srli_epi32 as shift_right, _mm256_unpackhi_epi32 as high, _mm256_unpacklo_epi32 as low,
    _mm256_xor_si256 as xor,
};
use std::array::from_fn;

use super::{fractions_of_roots, Blocks, CompressLanes, Words, LANES};

const ROUND_CONSTANTS: [u32; 64] = fractions_of_roots(3);

/// The variants that this processor can run, the fastest first.
pub fn available() -> impl Iterator<Item = CompressLanes> {
    // SAFETY: each requires only its feature, and is returned only if the processor has that.
    let avx512: CompressLanes = |states, blocks| unsafe { with_avx512(states, blocks) };
    let avx2: CompressLanes = |states, blocks| unsafe { with_avx2(states, blocks) };
    let avx512 = is_x86_feature_detected!("avx512vl").then_some(avx512);
    let avx2 = is_x86_feature_detected!("avx2").then_some(avx2);
    avx512.into_iter().chain(avx2)
}

/// The XOR of `x` rotated right by each number of bits.
macro_rules! rotations {
    ($x:expr, $bits:literal) => {
        or(shift_right::<$bits>($x), shift_left::<{ 32 - $bits }>($x))
    };
    ($x:expr, $bits:literal, $($more:literal),+) => {
        xor(rotations!($x, $bits), rotations!($x, $($more),+))
    };
}

/// An unrolled loop, so that the words stay in registers.
macro_rules! sixteen_times {
    ($t:ident, $body:block) => {
        sixteen_times!($t, $body, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15)
    };
    ($t:ident, $body:block, $($each:literal)+) => {
        $({ let $t: usize = $each; $body })+
    };
}

macro_rules! compress_lanes {
    ($name:ident, $feature:literal) => {
        #[target_feature(enable = $feature)]
        fn $name(states: &mut [Words; 8], blocks: &Blocks) {
            let mut w = first_words(blocks);
            let mut state = [splat(0); 8];
            for i in 0..8 {
                state[i] = load(&states[i]);
            }
            for (pass, constants) in ROUND_CONSTANTS.as_chunks::<16>().0.iter().enumerate() {
                sixteen_times!(t, {
                    let [a, b, c, d, e, f, g, h] = state;
                    let input = add(h, add(w[t], splat(constants[t].cast_signed())));
                    let choice = xor(g, and(e, xor(f, g)));
                    let majority = xor(b, and(xor(a, b), xor(b, c)));
                    let t1 = add(add(input, choice), rotations!(e, 6, 11, 25));
                    let t2 = add(majority, rotations!(a, 2, 13, 22));
                    state = [add(t1, t2), a, b, c, add(d, t1), e, f, g];
                });
                if pass < 3 {
                    sixteen_times!(t, {
                        let (x, y) = (w[(t + 1) % 16], w[(t + 14) % 16]);
                        let s0 = xor(rotations!(x, 7, 18), shift_right::<3>(x));
                        let s1 = xor(rotations!(y, 17, 19), shift_right::<10>(y));
                        w[t] = add(add(w[t], s0), add(w[(t + 9) % 16], s1));
                    });
                }
            }
            for i in 0..8 {
                states[i] = store(add(load(&states[i]), state[i]));
            }
        }
    };
}

compress_lanes!(with_avx2, "avx2");
// From the same source, the compiler makes one instruction of each rotation.
compress_lanes!(with_avx512, "avx512vl");

/// Transposes the blocks: vector `t` has word `t` of each, read as big-endian.
#[target_feature(enable = "avx2")]
fn first_words(blocks: &Blocks) -> [__m256i; 16] {
    let swap = load(&from_fn(|i| 0x0001_0203 + 0x0404_0404 * (i as u32 % 4)));
    let mut w = [splat(0); 16];
    for half in 0..2 {
        let mut rows = [splat(0); LANES];
        for (row, block) in rows.iter_mut().zip(blocks) {
            let words = from_fn(|i| u32::from_le_bytes(block.as_chunks().0[8 * half + i]));
            *row = shuffle(load(&words), swap);
        }
        for _ in 0..2 {
            let [a, b, c, d, e, f, g, h] = rows;
            rows[..4].copy_from_slice(&[low(a, c), high(a, c), low(b, d), high(b, d)]);
            rows[4..].copy_from_slice(&[low(e, g), high(e, g), low(f, h), high(f, h)]);
        }
        for t in 0..4 {
            w[8 * half + t] = join::<0x20>(rows[t], rows[t + 4]);
            w[8 * half + t + 4] = join::<0x31>(rows[t], rows[t + 4]);
        }
    }
    w
}

#[inline]
#[target_feature(enable = "avx2")]
fn load(words: &Words) -> __m256i {
    let [a, b, c, d, e, f, g, h] = words.map(u32::cast_signed);
    _mm256_setr_epi32(a, b, c, d, e, f, g, h)
}

#[inline]
#[target_feature(enable = "avx2")]
fn store(v: __m256i) -> Words {
    [
        extract::<0>(v),
        extract::<1>(v),
        extract::<2>(v),
        extract::<3>(v),
        extract::<4>(v),
        extract::<5>(v),
        extract::<6>(v),
        extract::<7>(v),
    ]
    .map(i32::cast_unsigned)
}
