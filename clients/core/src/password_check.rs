//! Tests a password on the device, without the vault and without a guess.
//!
//! A check is `version ‖ salt ‖ HMAC-SHA-256(backup key, Argon2id(salt, password))`. Without the
//! key it tells nothing. Whoever has the key too has the backup already, but can then guess the
//! password offline, at the cost of one Argon2id for each guess (ADR 14).

use hmac::{Hmac, Mac};
use quorumvault_protocol::enc::enc;
use quorumvault_protocol::group::into_wiped;
use sha2::{Digest, Sha256, Sha512};
use zeroize::Zeroizing;

use crate::bytes::Secret;
use crate::crypto;
use crate::device;
use crate::error::{ErrorKind, Result};
use crate::host::Host;
use crate::password::Password;

const VERSION: u8 = 1;
const SALT_BYTES: usize = 16;
const TAG_BYTES: usize = 32;

pub(crate) async fn make(host: &Host, password: &Password, key: &[u8]) -> Result<Secret> {
    let salt = crypto::random::<SALT_BYTES>()?;
    let tag = mac(host, password, key, &*salt).await?.finalize();
    Ok([&[VERSION][..], &*salt, &tag.into_bytes()].concat().into())
}

pub(crate) async fn matches(
    host: &Host,
    password: &Password,
    key: &[u8],
    check: &[u8],
) -> Result<bool> {
    match check {
        [VERSION, rest @ ..] if rest.len() == SALT_BYTES + TAG_BYTES => {
            let (salt, tag) = rest.split_at(SALT_BYTES);
            let mac = mac(host, password, key, salt).await?;
            Ok(mac.verify_slice(tag).is_ok())
        }
        _ => Err(ErrorKind::InvalidArgument.error(
            "the password check is damaged or of a newer version; make a new one when the \
             password is next used",
        )),
    }
}

async fn mac(host: &Host, password: &Password, key: &[u8], salt: &[u8]) -> Result<Hmac<Sha256>> {
    // The vault's Argon2id has a fixed salt, so this one goes into its input.
    let salted = Zeroizing::new(enc("password-check-input", &[salt, &password.first])?);
    let input = into_wiped(Sha512::digest(&*salted));
    let stretched = device::stretch_in(host, &input).await?;
    crypto::hmac(key, &Zeroizing::new(enc("password-check", &[&*stretched])?))
}
