//! Ed25519 (RFC 8032) with strict verification (crypto.md, Proofs; keeps I6). `apply` verifies
//! proofs on every replica, and all must accept exactly the same signatures. So all of them use
//! this implementation, with a pinned version.

use curve25519_dalek::edwards::CompressedEdwardsY;
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};

use crate::group::{Malformed, exact};

pub const SEED_BYTES: usize = 32;
pub const PUBLIC_KEY_BYTES: usize = 32;
pub const SIGNATURE_BYTES: usize = 64;

fn signing_key(seed: &[u8]) -> Result<SigningKey, Malformed> {
    Ok(SigningKey::from_bytes(exact::<SEED_BYTES>(
        "Ed25519 seed",
        seed,
    )?))
}

/// Returns the public key of a 32-byte seed.
pub fn public_key(seed: &[u8]) -> Result<[u8; PUBLIC_KEY_BYTES], Malformed> {
    Ok(signing_key(seed)?.verifying_key().to_bytes())
}

/// Signs `message` with a 32-byte seed.
pub fn sign(seed: &[u8], message: &[u8]) -> Result<[u8; SIGNATURE_BYTES], Malformed> {
    Ok(signing_key(seed)?.sign(message).to_bytes())
}

/// Verifies with `verify_strict`: no small-order key or nonce point, canonical s. False for
/// malformed input.
#[must_use]
pub fn verify(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let (Ok(key), Ok(signature)) = (
        <&[u8; PUBLIC_KEY_BYTES]>::try_from(public_key),
        <&[u8; SIGNATURE_BYTES]>::try_from(signature),
    ) else {
        return false;
    };
    VerifyingKey::from_bytes(key).is_ok_and(|key| {
        key.verify_strict(message, &Signature::from_bytes(signature))
            .is_ok()
    })
}

/// Whether the key is a canonical point that is not of small order. Register refuses other keys,
/// because anyone could forge signatures for them.
#[must_use]
pub fn is_usable(public_key: &[u8]) -> bool {
    let Ok(bytes) = <[u8; PUBLIC_KEY_BYTES]>::try_from(public_key) else {
        return false;
    };
    CompressedEdwardsY(bytes)
        .decompress()
        .is_some_and(|point| point.compress().0 == bytes && !point.is_small_order())
}
