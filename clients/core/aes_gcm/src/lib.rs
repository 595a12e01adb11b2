//! AES-256-GCM behind functions that are not generic.
//!
//! Generic code gets the optimisation of the crate that uses it, and the core is optimised for size.
//! In a crate of its own, the cipher is about twice as fast.

#![forbid(unsafe_code)]

use aes_gcm::aead::consts::U12;
use aes_gcm::aes::Aes256Enc;
use aes_gcm::{AeadInOut, AesGcm, KeyInit};

pub const NONCE_BYTES: usize = 12;
pub const TAG_BYTES: usize = 16;

pub type Nonce = [u8; NONCE_BYTES];
pub type Tag = [u8; TAG_BYTES];

/// A key, which is wiped when dropped.
pub struct Cipher(AesGcm<Aes256Enc, U12>);

impl Cipher {
    #[must_use]
    #[inline(never)]
    pub fn new(key: &[u8; 32]) -> Self {
        Self(AesGcm::new(key.into()))
    }

    /// Encrypts `text` in place; None if it is too long.
    #[inline(never)]
    pub fn encrypt(&self, nonce: &Nonce, aad: &[u8], text: &mut [u8]) -> Option<Tag> {
        let tag = self
            .0
            .encrypt_inout_detached(nonce.into(), aad, text.into());
        tag.ok().map(Into::into)
    }

    /// Decrypts `text` in place; None unless it is authentic.
    #[inline(never)]
    pub fn decrypt(&self, nonce: &Nonce, aad: &[u8], text: &mut [u8], tag: &Tag) -> Option<()> {
        let opened = self
            .0
            .decrypt_inout_detached(nonce.into(), aad, text.into(), tag.into());
        opened.ok()
    }
}
