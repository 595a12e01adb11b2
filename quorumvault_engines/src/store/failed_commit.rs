//! Leaves a store that opens again after the write of a meta page has failed (I9).
//!
//! LMDB then writes that page once more, with the trees of the failed transaction and the number of
//! the transaction that the page had before (`mdb_env_write_meta`). A flipped bit in the number of
//! an acknowledged commit looks the same, so the next start would have to refuse the store. Only
//! this process knows that nothing was acknowledged, so it puts the former page back.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use super::pages::META_TXN_AT;

/// The used part of a meta page ends with the number of its transaction.
pub const META_BYTES: usize = META_TXN_AT + 8;

/// The meta page that the next commit will overwrite.
pub struct OlderMeta {
    pub at: u64,
    pub bytes: [u8; META_BYTES],
}

impl OlderMeta {
    /// Its trees are intact, because a transaction reuses no page of the two before it.
    pub fn put_back(&self, data: &File) -> io::Result<()> {
        let mut now = [0; META_BYTES];
        data.read_exact_at(&mut now, self.at)?;
        if now != self.bytes && now[META_TXN_AT..] == self.bytes[META_TXN_AT..] {
            data.write_all_at(&self.bytes, self.at)?;
            data.sync_data()?;
        }
        Ok(())
    }
}
