//! Random values, key stretching, identifiers and the two sealed boxes (docs/spec/crypto.md).
//!
//! Every identifier is computed from its inputs; a received one is never trusted.

use hkdf::Hkdf;
use hmac::{Hmac, Mac};
use quorumvault_aes_gcm::{Cipher, NONCE_BYTES, TAG_BYTES};
use quorumvault_protocol::enc::enc;
use quorumvault_protocol::group::HASH_BYTES;
use quorumvault_protocol::opaque_client;
use rand::RngCore;
use rand::rngs::OsRng;
use sha2::{Digest, Sha256, Sha512};
use zeroize::Zeroizing;

use crate::bytes::{Bytes, ClusterId, Id, Secret};
use crate::error::{ErrorKind, Result};
use crate::wire::{KSF, RegistrationBody, SUITE, StartBody};

const BOX_VERSION: u8 = 1;
/// A wrapped key has at most 1,024 bytes.
pub(crate) const MAX_BACKUP_KEY_BYTES: usize = 1024 - 1 - NONCE_BYTES - TAG_BYTES;

/// The input or the output of Argon2id.
pub(crate) type Hash = Zeroizing<[u8; HASH_BYTES]>;

pub(crate) fn random<const N: usize>() -> Result<Zeroizing<[u8; N]>> {
    let mut bytes = Zeroizing::new([0; N]);
    match OsRng.try_fill_bytes(&mut *bytes) {
        Ok(()) => Ok(bytes),
        Err(_) => Err(ErrorKind::Internal.error("the system gives no random numbers")),
    }
}

pub(crate) fn random_up_to(most: u64) -> Result<u64> {
    Ok(u64::from_le_bytes(*random()?) % most.saturating_add(1))
}

/// Argon2id with the vault's parameters, from 64 bytes to 64 bytes: the work of
/// [`crate::Effect::Stretch`]. It takes 64 MiB, and blocks for about 0.3 s.
///
/// With an empty input it only claims the memory, and returns an empty output. A call asks for that
/// before it spends a guess.
///
/// # Errors
///
/// [`ErrorKind::InvalidArgument`] for an input of another length, and [`ErrorKind::Device`] if
/// there is not enough memory.
pub fn stretch(input: &[u8]) -> Result<Secret> {
    let mut output = Zeroizing::new([0; HASH_BYTES]);
    let has_memory = match input.len() {
        0 => opaque_client::has_memory_for_argon2id(),
        HASH_BYTES => opaque_client::argon2id(input, &mut *output).is_ok(),
        _ => {
            return Err(ErrorKind::InvalidArgument.error("the input of stretch must have 64 bytes"));
        }
    };
    if !has_memory {
        return Err(ErrorKind::Device
            .error("Argon2id cannot get 64 MiB of memory; close other apps, and try again"));
    }
    Ok(output[..input.len()].into())
}

fn hash(label: &str, fields: &[&[u8]]) -> Result<Id> {
    Ok(Bytes(Sha256::digest(enc(label, fields)?).into()))
}

pub(crate) fn hmac(key: &[u8], message: &[u8]) -> Result<Hmac<Sha256>> {
    match <Hmac<Sha256> as Mac>::new_from_slice(key) {
        Ok(mac) => Ok(mac.chain_update(message)),
        Err(_) => Err(ErrorKind::Internal.error("HMAC refused its key")),
    }
}

pub(crate) fn registration_id(record_id: &Id, era: u64, start: &StartBody) -> Result<Id> {
    let era = era.to_be_bytes();
    hash(
        "registration-id",
        &[record_id, &era, &start.request, &start.proof_key],
    )
}

pub(crate) fn attempt_id(record_id: &Id, ke1: &[u8]) -> Result<Id> {
    hash("attempt-id", &[record_id, ke1])
}

/// What a client expects of a vault, for a node to compare before it performs a request.
pub(crate) fn pins_digest(cluster_id: ClusterId, key: &Id) -> Result<Id> {
    hash(
        "pins",
        &[&cluster_id.0, SUITE.as_bytes(), KSF.as_bytes(), key],
    )
}

/// The hash of a registration that a client compares at three data centers.
pub(crate) fn content(id: &Id, body: &RegistrationBody) -> Result<Id> {
    hash(
        "content",
        &[id, &body.record, &body.proof_box, &body.wrapped_key],
    )
}

/// The proof key signs this to activate a registration.
pub(crate) fn activation_message(cluster: ClusterId, registration: &Id) -> Result<Vec<u8>> {
    Ok(enc("activate", &[&cluster.0, registration])?)
}

/// The proof key signs this to prove that an attempt of this era had the right password.
pub(crate) fn proof_message(
    cluster: ClusterId,
    registration: &Id,
    era: u64,
    attempt: &Id,
) -> Result<Vec<u8>> {
    let era = era.to_be_bytes();
    Ok(enc("prove", &[&cluster.0, registration, &era, attempt])?)
}

/// Recognises a random key, and does not reveal it.
pub(crate) fn key_digest(registration: &Id, backup_key: &[u8]) -> Result<Id> {
    let mac = hmac(backup_key, b"quorumvault recovered")?.chain_update(registration.0);
    Ok(Bytes(mac.finalize().into_bytes().into()))
}

/// A value that is encrypted under OPAQUE's export key. The vault keeps both kinds, and can open
/// neither (I11).
pub(crate) struct SealedBox {
    key_label: &'static str,
    aad_label: &'static str,
}

/// Holds the seed of the proof key.
pub(crate) const PROOF_BOX: SealedBox = SealedBox {
    key_label: "wrap-proof",
    aad_label: "proof-aad",
};

/// Holds the backup key.
pub(crate) const WRAPPED_KEY: SealedBox = SealedBox {
    key_label: "wrap-key",
    aad_label: "wrap-aad",
};

impl SealedBox {
    /// Returns version ‖ nonce ‖ ciphertext ‖ tag.
    pub fn seal(&self, export_key: &Hash, registration: &Id, plaintext: &[u8]) -> Result<Secret> {
        let nonce = *random::<NONCE_BYTES>()?;
        let aad = enc(self.aad_label, &[registration])?;
        let mut text = Zeroizing::new(plaintext.to_vec());
        let tag = self
            .cipher(export_key)
            .and_then(|cipher| cipher.encrypt(&nonce, &aad, &mut text))
            .ok_or_else(|| ErrorKind::Internal.error("a key cannot be encrypted"))?;
        Ok([&[BOX_VERSION][..], &nonce, &text, &tag].concat().into())
    }

    /// None unless it was sealed under this key for this registration.
    pub fn open(&self, export_key: &Hash, registration: &Id, sealed: &[u8]) -> Option<Secret> {
        let rest = sealed.strip_prefix(&[BOX_VERSION])?;
        let (nonce, rest) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let (ciphertext, tag) = rest.split_last_chunk::<TAG_BYTES>()?;
        let aad = enc(self.aad_label, &[registration]).ok()?;
        let mut text = ciphertext.to_vec();
        self.cipher(export_key)?
            .decrypt(nonce, &aad, &mut text, tag)?;
        Some(text.into())
    }

    fn cipher(&self, export_key: &Hash) -> Option<Cipher> {
        let mut key = Zeroizing::new([0; 32]);
        Hkdf::<Sha512>::new(None, &export_key[..])
            .expand(&enc(self.key_label, &[]).ok()?, &mut *key)
            .ok()?;
        Some(Cipher::new(&key))
    }
}
