//! A backup key that is encrypted under a passkey's PRF output (docs/protocol/passkey.md).
//!
//! ```text
//! header = u8(2) ‖ salt[32] ‖ nonce[12] ‖ u16be(len id) ‖ credential id
//! key    = HKDF-SHA-256(ikm = the passkey's PRF output for salt, no salt, info, 32)
//! body   = header ‖ AES-256-GCM(key, nonce, backup key, associated data = header)
//! blob   = body ‖ the first 8 bytes of SHA-256(body)
//! ```
//!
//! The checksum tells a damaged blob from a passkey that gives another output. Version 1 has none.
//! The host talks to the authenticator, and this module decides whether to rely on its answers.

use hkdf::Hkdf;
use quorumvault_aes_gcm::{Cipher, NONCE_BYTES, TAG_BYTES};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::bytes::{Bytes, Secret};
use crate::crypto::{MAX_BACKUP_KEY_BYTES, random};
use crate::error::{Error, ErrorKind, PasskeyReason, Result};

const VERSION: u8 = 2;
const VERSION_WITHOUT_CHECKSUM: u8 = 1;
const INFO: &[u8] = b"quorumvault/v1/passkey";
const CHECKSUM_BYTES: usize = 8;
const PRF_BYTES: usize = 32;
/// The limit of Web Authentication.
const MAX_ID_BYTES: u16 = 1023;
/// Each login is a dialog, and a sound passkey needs no more than two to repeat its output.
const MAX_LOGINS: usize = 2;

/// Authenticator data has its flags after the hash of the domain.
const FLAGS_AT: usize = 32;
const USER_VERIFIED: u8 = 0x04;
const BACKUP_ELIGIBLE: u8 = 0x08;
const BACKED_UP: u8 = 0x10;

/// The input of the passkey's PRF.
pub type Salt = Bytes<32>;

/// What an authenticator answered to a creation or a login. A part that it left out is empty.
#[derive(Clone, Debug, Deserialize)]
pub struct Answer {
    /// The passkey that answered.
    pub credential_id: Secret,
    /// Its output for the salt.
    pub prf_output: Secret,
    /// It is read only for a login.
    pub authenticator_data: Secret,
}

/// Whether the passkey outlives its device, as the authenticator reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// Its provider has a copy.
    Synced,
    /// It could be copied, but has not been.
    NotSynced,
    /// It can never leave its phone, computer or security key.
    DeviceBound,
}

/// A passkey that has been seen to work.
#[derive(Debug)]
pub struct Added {
    /// The encrypted key, which the app stores with the backup.
    pub blob: Vec<u8>,
    /// Whether the passkey outlives its device.
    pub durability: Durability,
}

/// What the host needs for the login that opens a blob.
#[derive(Debug, Serialize)]
pub struct Login {
    /// The only passkey that may answer.
    pub credential_id: Secret,
    /// The input of its PRF.
    pub salt: Salt,
}

/// Returns the salt for a new passkey. It checks the key before the user sees a dialog.
///
/// # Errors
/// `InvalidArgument` unless the key has 1 to 995 bytes.
pub fn begin(backup_key: &[u8]) -> Result<Salt> {
    check_key(backup_key)?;
    Ok(Bytes(*random()?))
}

/// Makes the blob once a login has repeated the output of the answer before it.
///
/// `answers` has the creation, and then the logins so far. None asks the host for another login.
///
/// # Errors
/// `Passkey` with `Unsupported` if the passkey cannot be relied on, and as for [`begin`].
pub fn add(backup_key: &[u8], salt: &Salt, answers: &[Answer]) -> Result<Option<Added>> {
    check_key(backup_key)?;
    let ([created, ..], [.., previous, login]) = (answers, answers) else {
        return Ok(None);
    };
    let output = &login.prf_output;
    check_output(output)?;
    if output[..] == salt[..] || output.iter().all(|&byte| byte == output[0]) {
        return Err(unsupported("its PRF output is not secret"));
    }
    if login.credential_id != created.credential_id {
        return Err(unsupported("another passkey answered in its place"));
    }
    let flags = login.authenticator_data.get(FLAGS_AT).map_or(0, |&it| it);
    // Without verification the output may be another, and whoever holds the device would get it.
    if flags & USER_VERIFIED == 0 {
        return Err(unsupported("it did not verify the user"));
    }
    if !bool::from(output.ct_eq(&previous.prf_output)) {
        if answers.len() > MAX_LOGINS {
            return Err(unsupported("its PRF output changes between logins"));
        }
        return Ok(None);
    }
    let durability = match (flags & BACKUP_ELIGIBLE, flags & BACKED_UP) {
        (0, _) => Durability::DeviceBound,
        (_, 0) => Durability::NotSynced,
        _ => Durability::Synced,
    };
    let blob = seal(backup_key, salt, *random()?, &login.credential_id, output)?;
    Ok(Some(Added { blob, durability }))
}

/// Says which passkey opens a blob.
///
/// # Errors
/// `Passkey` with `Damaged` or `UnknownVersion`.
pub fn read(blob: &[u8]) -> Result<Login> {
    Parts::of(blob).map(|parts| Login {
        credential_id: parts.credential_id.into(),
        salt: Bytes(*parts.salt),
    })
}

/// Returns the backup key.
///
/// # Errors
/// `Passkey` as for [`read`], with `Unsupported` if there is no output, and with `OtherOutput` if
/// the blob was made with another one. For version 1, that cannot be told from `Damaged`.
pub fn open(blob: &[u8], prf_output: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
    let parts = Parts::of(blob)?;
    let mut key = Zeroizing::new(parts.ciphertext.to_vec());
    match cipher(prf_output)?.decrypt(parts.nonce, parts.header, &mut key, parts.tag) {
        Some(()) => Ok(key),
        None if blob[0] == VERSION => Err(PasskeyReason::OtherOutput.error(
            "the blob is intact, but the passkey gives another output here than when it was \
             added; try it on the device that holds it, update that device",
        )),
        None => Err(PasskeyReason::Damaged.error(
            "the passkey does not open this blob, which is damaged or was made with another \
             output; try the passkey on the device that holds it",
        )),
    }
}

pub(crate) fn seal(
    backup_key: &[u8],
    salt: &Salt,
    nonce: [u8; NONCE_BYTES],
    credential_id: &[u8],
    prf_output: &[u8],
) -> Result<Vec<u8>> {
    let Ok(id_bytes @ 1..=MAX_ID_BYTES) = u16::try_from(credential_id.len()) else {
        return Err(unsupported("its id does not have 1 to 1023 bytes"));
    };
    let length = id_bytes.to_be_bytes();
    let header = [&[VERSION][..], salt, &nonce, &length, credential_id].concat();
    let mut text = Zeroizing::new(backup_key.to_vec());
    let tag = cipher(prf_output)?
        .encrypt(&nonce, &header, &mut text)
        .ok_or_else(|| ErrorKind::Internal.error("a key cannot be encrypted"))?;
    let mut blob = [&header[..], &text, &tag].concat();
    blob.extend_from_slice(&Sha256::digest(&blob)[..CHECKSUM_BYTES]);
    Ok(blob)
}

struct Parts<'a> {
    header: &'a [u8],
    salt: &'a [u8; 32],
    nonce: &'a [u8; NONCE_BYTES],
    credential_id: &'a [u8],
    ciphertext: &'a [u8],
    tag: &'a [u8; TAG_BYTES],
}

impl<'a> Parts<'a> {
    fn of(blob: &'a [u8]) -> Result<Self> {
        let body = match blob.first() {
            None | Some(&VERSION_WITHOUT_CHECKSUM) => Some(blob),
            Some(&VERSION) => blob
                .split_last_chunk::<CHECKSUM_BYTES>()
                .filter(|(body, checksum)| Sha256::digest(body).starts_with(*checksum))
                .map(|(body, _)| body),
            Some(version) => {
                return Err(PasskeyReason::UnknownVersion.error(&format!(
                    "the passkey blob has version {version}, which this app does not know; \
                     update the app"
                )));
            }
        };
        body.and_then(Self::of_body).ok_or_else(|| {
            PasskeyReason::Damaged.error("the passkey blob is damaged; download it again")
        })
    }

    fn of_body(body: &'a [u8]) -> Option<Self> {
        let (salt, rest) = body.get(1..)?.split_first_chunk()?;
        let (nonce, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let id_bytes = u16::from_be_bytes(*length);
        let (credential_id, sealed) = rest.split_at_checked(id_bytes.into())?;
        let (ciphertext, tag) = sealed.split_last_chunk()?;
        let fits = (1..=MAX_ID_BYTES).contains(&id_bytes) && check_key(ciphertext).is_ok();
        fits.then(|| Self {
            header: &body[..body.len() - sealed.len()],
            salt,
            nonce,
            credential_id,
            ciphertext,
            tag,
        })
    }
}

fn cipher(prf_output: &[u8]) -> Result<Cipher> {
    check_output(prf_output)?;
    let mut key = Zeroizing::new([0; 32]);
    Hkdf::<Sha256>::new(None, prf_output)
        .expand(INFO, &mut *key)
        .map_err(|_| ErrorKind::Internal.error("a key cannot be derived"))?;
    Ok(Cipher::new(&key))
}

/// HKDF would accept even an empty output, and then anybody could open the blob.
fn check_output(prf_output: &[u8]) -> Result<()> {
    if prf_output.len() == PRF_BYTES {
        return Ok(());
    }
    Err(unsupported("it gave no PRF output of 32 bytes"))
}

fn check_key(backup_key: &[u8]) -> Result<()> {
    if (1..=MAX_BACKUP_KEY_BYTES).contains(&backup_key.len()) {
        return Ok(());
    }
    let message = format!("a backup key must have 1 to {MAX_BACKUP_KEY_BYTES} bytes");
    Err(ErrorKind::InvalidArgument.error(message))
}

fn unsupported(cause: &str) -> Error {
    PasskeyReason::Unsupported.error(&format!(
        "this passkey cannot be used here, because {cause}; try another device or provider"
    ))
}
