//! Notices an older copy that is written over the files of an open store (I7, I9).
//!
//! The inodes stay the same, and every row of the copy has a valid MAC. Only this process's memory
//! knows better. These facts are from `mdb.c`:
//!
//! - A transaction takes its number from `lock.mdb`, and its trees from meta page `number % 2` of
//!   `data.mdb`. LMDB does not compare the two, so each file needs a check of its own.
//! - Commit N writes meta page `N % 2`, and then N to `lock.mdb`. It leaves the other meta page
//!   alone, so that page still shows a copy that began during the commit.
//!
//! The meta pages are the first of the file. A copy from front to back changes them before any row,
//! so a check after a read also covers a copy that is half written.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::ptr;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering, fence};

use super::Error;
use super::failed_commit::{META_BYTES, OlderMeta};
use super::pages::{META_TXN_AT, METAS};

/// The number of the last transaction that this process committed, or found when it opened the store.
pub struct LastCommit {
    number: AtomicU64,
    /// A map of the meta pages, so that a check needs no system call. The pointer never changes.
    metas: AtomicPtr<u8>,
    page_bytes: usize,
}

impl LastCommit {
    pub fn new(data: &File, page_bytes: usize, number: u64) -> Result<Self, Error> {
        let (bytes, file) = (METAS as usize * page_bytes, data.as_raw_fd());
        let (access, sharing) = (libc::PROT_READ, libc::MAP_SHARED);
        // SAFETY: a new map at an address that the system chooses changes no existing memory.
        let metas = unsafe { libc::mmap(ptr::null_mut(), bytes, access, sharing, file, 0) };
        if metas == libc::MAP_FAILED {
            return Err(std::io::Error::last_os_error().into());
        }
        Ok(Self {
            number: AtomicU64::new(number),
            metas: AtomicPtr::new(metas.cast()),
            page_bytes,
        })
    }

    /// Checks that `data.mdb` still has the last commit, and returns its number. For any thread.
    pub fn check(&self) -> Result<u64, Error> {
        loop {
            let last = self.number.load(Ordering::Acquire);
            let checked = self.check_meta(last);
            // If the number has moved on, a later commit may have used the page again.
            if checked.is_ok() || self.number.load(Ordering::Acquire) == last {
                return checked.map(|()| last);
            }
        }
    }

    /// Like `check`, for both meta pages. Only the thread that commits may call it.
    pub fn check_before_commit(&self) -> Result<u64, Error> {
        let last = self.check()?;
        self.check_meta(last.saturating_sub(1))?;
        Ok(last)
    }

    /// Copies the page that the next commit will overwrite. Only the thread that commits may call it.
    pub fn older_meta(&self) -> OlderMeta {
        let at = ((self.number.load(Ordering::Acquire) + 1) % METAS) as usize * self.page_bytes;
        let metas = self.metas.load(Ordering::Relaxed);
        // SAFETY: the bytes are inside the map, which lives as long as `self`.
        let bytes = unsafe { metas.add(at).cast::<[u8; META_BYTES]>().read_volatile() };
        OlderMeta {
            at: at as u64,
            bytes,
        }
    }

    /// LMDB has committed the next transaction. It counts only if no copy has begun meanwhile.
    pub fn advance(&self) -> Result<(), Error> {
        self.number.store(self.check()? + 1, Ordering::Release);
        self.check().map(drop)
    }

    fn check_meta(&self, txn: u64) -> Result<(), Error> {
        let at = (txn % METAS) as usize * self.page_bytes + META_TXN_AT;
        let metas = self.metas.load(Ordering::Relaxed);
        // The fences keep the load after the reads that it checks, and before the caller's next load.
        fence(Ordering::Acquire);
        // SAFETY: the address is aligned and inside the map, which lives as long as `self`.
        let shown = unsafe { metas.add(at).cast::<u64>().read_volatile() };
        fence(Ordering::Acquire);
        if shown == txn {
            return Ok(());
        }
        Err(Error::Damaged(format!(
            "data.mdb was overwritten while the node ran (it shows transaction {shown} in place \
             of {txn})"
        )))
    }
}

impl Drop for LastCommit {
    fn drop(&mut self) {
        let bytes = METAS as usize * self.page_bytes;
        // SAFETY: `new` made this map, and no reference into it exists.
        unsafe { libc::munmap(self.metas.get_mut().cast(), bytes) };
    }
}

/// Checks the number that `lock.mdb` showed to a transaction which began after commit `last`.
///
/// The data may be intact, so this is no damage: the next start writes that file anew.
pub fn check_lock_file(shown: u64, last: u64) -> Result<(), Error> {
    if shown >= last {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "lock.mdb was overwritten while the node ran: it shows transaction {shown} in place of {last}"
    )))
}
