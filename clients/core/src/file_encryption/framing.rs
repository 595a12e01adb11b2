//! The rules of an encrypted file, without its cipher: the header, the file's key, and the size and
//! nonce of each segment. A host whose platform has a faster AES-256-GCM uses them directly.

use hkdf::Hkdf;
use quorumvault_aes_gcm::{Nonce, TAG_BYTES};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::crypto::random;
use crate::error::{Error, ErrorKind, Result};
use crate::key::Key;

pub(super) const SEGMENT_BYTES: usize = 1 << 20;
const SALT_BYTES: usize = 32;
const PREFIX_BYTES: usize = 7;
/// The header begins with its own length.
const HEADER_LENGTH: u8 = 40;
/// The size of a file's header.
pub const HEADER_BYTES: usize = 1 + SALT_BYTES + PREFIX_BYTES;

/// The key of one file, for AES-256-GCM.
pub type FileKey = Zeroizing<[u8; 32]>;

/// A file to decrypt, whose header has not been read yet.
pub struct HeaderReader {
    key: Key,
    associated_data: Vec<u8>,
}

impl HeaderReader {
    /// Takes the key and the associated data that the file was encrypted with.
    #[must_use]
    pub fn new(key: &Key, associated_data: &[u8]) -> Self {
        Self {
            key: key.clone(),
            associated_data: associated_data.to_vec(),
        }
    }

    /// Reads the first [`HEADER_BYTES`] of the file. `last` says that nothing follows them.
    ///
    /// # Errors
    /// `DamagedFile` unless they are a header, and something follows it.
    pub fn read(&self, start: &[u8], last: bool) -> Result<(Framing, FileKey)> {
        match <[u8; HEADER_BYTES]>::try_from(start) {
            _ if last => Err(damaged("the file is too short to be an encrypted file")),
            Ok(header @ [HEADER_LENGTH, ..]) => Ok((
                Framing::new(Direction::Decrypt, header),
                file_key(&self.key, &self.associated_data, &header),
            )),
            _ => Err(damaged("the file does not begin like an encrypted file")),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Encrypt,
    Decrypt,
}

/// Cuts the input into segments: plaintext to encrypt, or what follows the header to decrypt.
pub struct Framing {
    direction: Direction,
    header: [u8; HEADER_BYTES],
    /// Of the next segment.
    number: u64,
}

impl Framing {
    /// Begins a file to encrypt, with a new header.
    ///
    /// # Errors
    /// `Internal` if the device gives no random numbers.
    pub fn create(key: &Key, associated_data: &[u8]) -> Result<(Self, FileKey)> {
        let mut header = *random()?;
        header[0] = HEADER_LENGTH;
        let file_key = file_key(key, associated_data, &header);
        Ok((Self::new(Direction::Encrypt, header), file_key))
    }

    fn new(direction: Direction, header: [u8; HEADER_BYTES]) -> Self {
        Self {
            direction,
            header,
            number: 0,
        }
    }

    /// The bytes of the file that come before its first segment.
    #[must_use]
    pub fn header(&self) -> &[u8] {
        &self.header
    }

    /// The bytes of input in the next segment. Only the last segment may have fewer.
    #[must_use]
    pub fn room(&self) -> usize {
        let header = if self.number == 0 { HEADER_BYTES } else { 0 };
        match self.direction {
            Direction::Encrypt => SEGMENT_BYTES - header - TAG_BYTES,
            Direction::Decrypt => SEGMENT_BYTES - header,
        }
    }

    /// Takes the next `length` bytes of input as a segment. `last` says that nothing follows them.
    ///
    /// # Errors
    /// `DamagedFile` if the last segment of a file to decrypt is too short. `InvalidArgument` if the
    /// length does not fit [`Self::room`], or if the file grows beyond 4 PiB.
    pub fn next_segment(&mut self, length: usize, last: bool) -> Result<Segment> {
        let number = u32::try_from(self.number)
            .map_err(|_| ErrorKind::InvalidArgument.error("a file can have at most 4 PiB"))?;
        let mut nonce = [last.into(); 12];
        nonce[..PREFIX_BYTES].copy_from_slice(&self.header[1 + SALT_BYTES..]);
        nonce[PREFIX_BYTES..11].copy_from_slice(&number.to_be_bytes());
        let segment = Segment { number, nonce };

        // Only an empty file has an empty segment.
        let mut least = if last {
            (number > 0).into()
        } else {
            self.room()
        };
        if last && self.direction == Direction::Decrypt {
            least += TAG_BYTES;
            if length < least {
                return Err(segment.refusal());
            }
        }
        if !(least..=self.room()).contains(&length) {
            let message = "a segment must fill its room; only the last one may be shorter";
            return Err(ErrorKind::InvalidArgument.error(message));
        }
        self.number += 1;
        Ok(segment)
    }
}

/// What the cipher needs for one segment.
pub struct Segment {
    /// The first segment has the number 0.
    pub number: u32,
    /// For AES-256-GCM without associated data. The tag follows the ciphertext.
    pub nonce: Nonce,
}

impl Segment {
    /// The error for a file in which this segment is the first that does not decrypt.
    #[must_use]
    pub fn refusal(&self) -> Error {
        match self.number {
            0 => damaged(
                "the file does not decrypt: it was changed or truncated, or it was encrypted with \
                 another key or other associated data",
            ),
            number => damaged(&format!(
                "the file was changed or truncated after its first {number} MiB: get it again"
            )),
        }
    }
}

fn file_key(key: &Key, associated_data: &[u8], header: &[u8; HEADER_BYTES]) -> FileKey {
    let mut file_key = FileKey::default();
    Hkdf::<Sha256>::new(Some(&header[1..=SALT_BYTES]), key.as_bytes())
        .expand(associated_data, &mut *file_key)
        .expect("the output is short");
    file_key
}

fn damaged(message: &str) -> Error {
    ErrorKind::DamagedFile.error(message)
}
