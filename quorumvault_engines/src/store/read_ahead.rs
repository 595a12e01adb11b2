//! Read-ahead for long scans.
//!
//! The kernel's own is off for the map: a lookup needs one page, and would read a hundred others
//! with it. Without any, a scan of a store that is not cached would wait for each page in turn.

use std::collections::HashSet;

use super::format::{TABLES, Table};

/// Linux may cut a larger request to this, its default read-ahead.
const WINDOW_BYTES: usize = 128 << 10;
/// The disk reads the following windows while the scan is in the first.
const WINDOWS: usize = 8;
/// The pages of other tables are few, and scattered over the file.
const LARGE_TABLES: [&str; 2] = ["records", "ledger"];
/// A shorter scan gets no read-ahead.
const MIN_ROWS: usize = 256;

/// Requests each window of the file once, when a scan first reaches it.
#[derive(Default)]
pub struct ReadAhead {
    rows: usize,
    current: usize,
    requested: HashSet<usize>,
}

impl ReadAhead {
    /// The scan has reached this value, which LMDB returned.
    pub fn reached(&mut self, table: Table, stored: &[u8]) {
        self.rows += 1;
        let window = stored.as_ptr().addr() / WINDOW_BYTES;
        if self.rows < MIN_ROWS || window == self.current {
            return;
        }
        self.current = window;
        if !LARGE_TABLES.contains(&TABLES[table]) {
            return;
        }
        for window in window..window + WINDOWS {
            if self.requested.insert(window) {
                let start = (window * WINDOW_BYTES) as *mut libc::c_void;
                // SAFETY: this advice changes no memory, whatever is at the address. If it fails,
                // the pages are read on demand.
                unsafe { libc::madvise(start, WINDOW_BYTES, libc::MADV_WILLNEED) };
            }
        }
    }
}
