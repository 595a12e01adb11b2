//! Encrypts a file under a backup key, piece by piece, as Tink's AES-GCM-HKDF streaming does
//! (backup-format.md, Streams). `quorumvault_engines/stream.py` is the reference.
//!
//! ```text
//! file    = 40 ‖ salt[32] ‖ prefix[7] ‖ segment 0 ‖ segment 1 …
//! key     = HKDF-SHA-256(ikm = backup key, salt, info = associated data, 32)
//! segment = AES-256-GCM(key, nonce = prefix ‖ u32be number ‖ u8 last, no associated data)
//! ```
//!
//! Each segment but the last ends at a multiple of 1 MiB in the file. The nonce has its number and
//! says whether it is the last, so a changed, truncated, reordered or extended file does not decrypt.
//! Neither direction keeps more than one segment between calls.

use hkdf::Hkdf;
use quorumvault_aes_gcm::{Cipher, TAG_BYTES};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::crypto::random;
use crate::error::{Error, ErrorKind, Result};
use crate::key::Key;

const SEGMENT_BYTES: usize = 1 << 20;
const SALT_BYTES: usize = 32;
const PREFIX_BYTES: usize = 7;
/// The header begins with its own length.
const HEADER_LENGTH: u8 = 40;
const HEADER_BYTES: usize = 1 + SALT_BYTES + PREFIX_BYTES;

/// Bytes that may be plaintext, and are wiped when dropped.
pub type Buffer = Zeroizing<Vec<u8>>;

/// Encrypts a file of unknown length.
pub struct Encryptor {
    segments: Segments,
    pending: Buffer,
}

impl Encryptor {
    /// Begins a file. The associated data is not stored in it, and decryption needs the same.
    ///
    /// # Errors
    /// `Internal` if the device gives no random numbers.
    pub fn new(key: &Key, associated_data: &[u8]) -> Result<Self> {
        let mut header = *random()?;
        header[0] = HEADER_LENGTH;
        Ok(Self {
            segments: Segments::new(key, associated_data, header),
            pending: segment_buffer(),
        })
    }

    /// Returns the next bytes of the file; often none, because they come in whole segments.
    ///
    /// # Errors
    /// `InvalidArgument` if the file grows beyond 4 PiB.
    pub fn feed(&mut self, mut plaintext: &[u8]) -> Result<Buffer> {
        let mut output = Buffer::default();
        loop {
            let room = self.segments.room() - TAG_BYTES;
            fill(&mut self.pending, room, &mut plaintext);
            if plaintext.is_empty() {
                return Ok(output);
            }
            self.seal(false, &mut output)?;
        }
    }

    /// Returns the last bytes of the file.
    ///
    /// # Errors
    /// As for [`Self::feed`].
    pub fn finish(mut self) -> Result<Buffer> {
        let mut output = Buffer::default();
        self.seal(true, &mut output)?;
        Ok(output)
    }

    fn seal(&mut self, last: bool, output: &mut Vec<u8>) -> Result<()> {
        if self.segments.number == 0 {
            output.extend_from_slice(&self.segments.header);
        }
        let nonce = self.segments.next_nonce(last)?;
        let cipher = &self.segments.cipher;
        let tag = cipher
            .encrypt(&nonce, &[], &mut self.pending)
            .ok_or_else(|| ErrorKind::Internal.error("a segment could not be encrypted"))?;
        self.pending.extend_from_slice(&tag);
        output.append(&mut self.pending);
        Ok(())
    }
}

/// Decrypts a file. What it returns is authentic, but only `finish` shows that the file is complete.
pub struct Decryptor {
    stage: Stage,
    pending: Buffer,
}

enum Stage {
    Header { key: Key, associated_data: Vec<u8> },
    Segments(Box<Segments>),
    Failed(Error),
}

impl Decryptor {
    /// Begins to read a file, with the key and the associated data that it was encrypted with.
    #[must_use]
    pub fn new(key: &Key, associated_data: &[u8]) -> Self {
        Self {
            stage: Stage::Header {
                key: key.clone(),
                associated_data: associated_data.to_vec(),
            },
            pending: segment_buffer(),
        }
    }

    /// Returns the next bytes of plaintext; often none, because they come in whole segments.
    ///
    /// # Errors
    /// `DamagedFile` if the file was changed, or the key or the associated data is another. All
    /// later calls fail in the same way.
    pub fn feed(&mut self, mut ciphertext: &[u8]) -> Result<Buffer> {
        let mut output = Buffer::default();
        loop {
            let room = match &self.stage {
                Stage::Header { .. } => HEADER_BYTES,
                Stage::Segments(segments) => segments.room(),
                Stage::Failed(error) => return Err(error.clone()),
            };
            fill(&mut self.pending, room, &mut ciphertext);
            if ciphertext.is_empty() {
                return Ok(output);
            }
            // Growing later would leave copies of the plaintext in freed memory.
            if output.is_empty() && room > HEADER_BYTES {
                output.reserve_exact(room + ciphertext.len());
            }
            if let Err(error) = self.open(false, &mut output) {
                self.stage = Stage::Failed(error);
            }
        }
    }

    /// Returns the last bytes of plaintext.
    ///
    /// # Errors
    /// As for [`Self::feed`], and also if the file was truncated.
    pub fn finish(mut self) -> Result<Buffer> {
        let mut output = Buffer::default();
        self.open(true, &mut output)?;
        Ok(output)
    }

    fn open(&mut self, last: bool, output: &mut Vec<u8>) -> Result<()> {
        match &mut self.stage {
            Stage::Failed(error) => return Err(error.clone()),
            Stage::Header {
                key,
                associated_data,
            } => match <[u8; HEADER_BYTES]>::try_from(&self.pending[..]) {
                Ok(header @ [HEADER_LENGTH, ..]) if !last => {
                    let segments = Segments::new(key, associated_data, header);
                    self.stage = Stage::Segments(Box::new(segments));
                }
                _ if last => return Err(damaged("the file is too short to be an encrypted file")),
                _ => return Err(damaged("the file does not begin like an encrypted file")),
            },
            Stage::Segments(segments) => {
                segments.decrypt(&mut self.pending, last)?;
                output.extend_from_slice(&self.pending);
            }
        }
        self.pending.clear();
        Ok(())
    }
}

/// The key of one file, and the number of its next segment.
struct Segments {
    cipher: Cipher,
    header: [u8; HEADER_BYTES],
    number: u64,
}

impl Segments {
    fn new(key: &Key, associated_data: &[u8], header: [u8; HEADER_BYTES]) -> Self {
        let mut file_key = Zeroizing::new([0; 32]);
        Hkdf::<Sha256>::new(Some(&header[1..=SALT_BYTES]), key.as_bytes())
            .expand(associated_data, &mut *file_key)
            .expect("the output is short");
        Self {
            cipher: Cipher::new(&file_key),
            header,
            number: 0,
        }
    }

    /// The most bytes that the next segment has, with its tag.
    fn room(&self) -> usize {
        match self.number {
            0 => SEGMENT_BYTES - HEADER_BYTES,
            _ => SEGMENT_BYTES,
        }
    }

    fn next_nonce(&mut self, last: bool) -> Result<[u8; 12]> {
        let number = u32::try_from(self.number)
            .map_err(|_| ErrorKind::InvalidArgument.error("a file can have at most 4 PiB"))?;
        self.number += 1;
        let mut nonce = [last.into(); 12];
        nonce[..PREFIX_BYTES].copy_from_slice(&self.header[1 + SALT_BYTES..]);
        nonce[PREFIX_BYTES..11].copy_from_slice(&number.to_be_bytes());
        Ok(nonce)
    }

    fn decrypt(&mut self, segment: &mut Vec<u8>, last: bool) -> Result<()> {
        let number = self.number;
        let nonce = self.next_nonce(last)?;
        let parts = segment.split_last_chunk_mut();
        let opened = parts.and_then(|(text, tag)| self.cipher.decrypt(&nonce, &[], text, tag));
        segment.truncate(segment.len().saturating_sub(TAG_BYTES));
        match (number, opened) {
            (0, Some(())) => Ok(()),
            (0, None) => Err(damaged(
                "the file does not decrypt: it was changed or truncated, or it was encrypted with \
                 another key or other associated data",
            )),
            // Only an empty file has an empty segment.
            (_, Some(())) if !segment.is_empty() => Ok(()),
            _ => Err(damaged(&format!(
                "the file was changed or truncated after its first {number} MiB: get it again"
            ))),
        }
    }
}

/// It never grows, so no copy of its contents stays in freed memory.
fn segment_buffer() -> Buffer {
    Vec::with_capacity(SEGMENT_BYTES).into()
}

/// Moves bytes from the start of `input` to `pending`, until that has `room` bytes.
fn fill(pending: &mut Vec<u8>, room: usize, input: &mut &[u8]) {
    let (taken, rest) = input.split_at(input.len().min(room - pending.len()));
    pending.extend_from_slice(taken);
    *input = rest;
}

fn damaged(message: &str) -> Error {
    ErrorKind::DamagedFile.error(message)
}
