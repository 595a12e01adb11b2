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

mod framing;

use quorumvault_aes_gcm::Cipher;

use self::framing::SEGMENT_BYTES;
pub use self::framing::{FileKey, Framing, HEADER_BYTES, HeaderReader, Segment};
use crate::bytes::Buffer;
use crate::error::{Error, ErrorKind, Result};
use crate::key::Key;

/// Encrypts a file of unknown length.
pub struct Encryptor {
    framing: Framing,
    cipher: Cipher,
    pending: Buffer,
}

impl Encryptor {
    /// Begins a file. The associated data is not stored in it, and decryption needs the same.
    ///
    /// # Errors
    /// `Internal` if the device gives no random numbers.
    pub fn new(key: &Key, associated_data: &[u8]) -> Result<Self> {
        let (framing, file_key) = Framing::create(key, associated_data)?;
        Ok(Self {
            framing,
            cipher: Cipher::new(&file_key),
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
            fill(&mut self.pending, self.framing.room(), &mut plaintext);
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
        let segment = self.framing.next_segment(self.pending.len(), last)?;
        if segment.number == 0 {
            output.extend_from_slice(self.framing.header());
        }
        let tag = self
            .cipher
            .encrypt(&segment.nonce, &[], &mut self.pending)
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
    Header(HeaderReader),
    Segments(Framing, Box<Cipher>),
    Failed(Error),
}

impl Decryptor {
    /// Begins to read a file, with the key and the associated data that it was encrypted with.
    #[must_use]
    pub fn new(key: &Key, associated_data: &[u8]) -> Self {
        Self {
            stage: Stage::Header(HeaderReader::new(key, associated_data)),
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
                Stage::Header(_) => HEADER_BYTES,
                Stage::Segments(framing, _) => framing.room(),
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
            Stage::Header(reader) => {
                let (framing, file_key) = reader.read(&self.pending, last)?;
                self.stage = Stage::Segments(framing, Cipher::new(&file_key).into());
            }
            Stage::Segments(framing, cipher) => {
                let segment = framing.next_segment(self.pending.len(), last)?;
                let parts = self.pending.split_last_chunk_mut();
                let (text, tag) = parts.ok_or_else(|| segment.refusal())?;
                let opened = cipher.decrypt(&segment.nonce, &[], text, tag);
                opened.ok_or_else(|| segment.refusal())?;
                output.extend_from_slice(text);
            }
        }
        self.pending.clear();
        Ok(())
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
