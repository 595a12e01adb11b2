//! The open LMDB environment: batches that keep MACs and sums, and reads that check MACs (I4, I9).

use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use heed::types::Bytes;
use heed::{
    CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, PutFlags, RoTxn, RwTxn,
    WithoutTls,
};

use super::Error;
use super::format::{self, Macs, Row, STORE, Sum, Sums, TABLES, TXN_KEY, Table};
use super::last_commit::{LastCommit, check_lock_file};
use super::read_ahead::ReadAhead;
use crate::packed::{self, Id};

/// A map must consist of whole pages of the system.
const MAX_SYSTEM_PAGE_BYTES: usize = 1 << 16;
/// One call reads rows until it has this much.
const CHUNK_BYTES: usize = 1 << 20;

/// An `Op` of `cluster/ports.py`.
pub enum Op {
    Put { key: Vec<u8>, value: Vec<u8> },
    PutPacked { prefix: Vec<u8>, packed: Vec<u8> },
    Delete { key: Vec<u8> },
    DeleteRange { lo: Vec<u8>, hi: Vec<u8> },
}

pub type Batch = Vec<(Table, Op)>;

type Databases<'txn> = [Database<'txn, Bytes, Bytes>; TABLES.len()];

pub struct Tables {
    env: Env<WithoutTls>,
    dbs: Databases<'static>,
    macs: Macs,
    /// As on disk; None before the first batch of a new store.
    sums: Mutex<Option<Sums>>,
    /// The latest transaction whose row under `TXN_KEY` was written here, or had the right MAC.
    checked_txn: AtomicU64,
    last_commit: LastCommit,
}

impl Tables {
    /// Opens a store that was scanned, or makes a `new` one.
    pub fn open(path: &Path, macs: Macs, map_bytes: usize, new: bool) -> Result<Self, Error> {
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.map_size(map_bytes.next_multiple_of(MAX_SYSTEM_PAGE_BYTES));
        options.max_dbs(TABLES.len() as u32);
        // SAFETY: only LMDB may change a mapped file. The caller holds the lock of the directory,
        // and no flag turns off LMDB's own locks or its fsync.
        let env = unsafe { options.flags(EnvFlags::NO_READ_AHEAD).open(path) }?;
        let (mut sums, mut page_bytes) = (None, 0);
        // The commit writes nothing if the tables exist, and an error prevents it.
        let opened = env.create_databases_and_commit(env.write_txn()?, |opener, txn| {
            let dbs = TABLES
                .iter()
                .map(|name| opener.create_database(txn, Some(name)));
            let dbs: Vec<_> = dbs.collect::<Result<_, _>>()?;
            let dbs: Databases = std::array::from_fn(|table| dbs[table]);
            let get = |key: &[u8]| Ok(dbs[STORE].get(txn, key)?.map(<[u8]>::to_vec));
            sums = (!new).then(|| format::read_sums(&macs, get)).transpose()?;
            page_bytes = dbs[STORE].stat(txn)?.page_size as usize;
            Ok::<_, Error>(CommitOrAbort::<_, ()>::Commit(dbs))
        });
        let dbs = opened?.unwrap_commit();
        let last = env.read_txn()?.id() as u64;
        let last_commit = LastCommit::new(&env.try_clone_inner_file()?, page_bytes, last)?;
        Ok(Self {
            env,
            dbs,
            macs,
            sums: Mutex::new(sums),
            checked_txn: AtomicU64::new(u64::MAX),
            last_commit,
        })
    }

    /// Writes the batch in one transaction, with fsync.
    pub fn commit(&self, batch: &Batch) -> Result<(), Error> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut on_disk = self.sums.lock()?;
        let mut sums = on_disk.unwrap_or_default();
        // A commit on top of an older copy would give that copy the newest number.
        let last = self.last_commit.check_before_commit()?;
        let mut txn = self.env.write_txn()?;
        check_lock_file(txn.id() as u64 - 1, last)?;
        if on_disk.is_some() {
            self.check_writer(&txn, last)?;
        }
        self.apply(&mut txn, batch, &mut sums)?;
        let own_rows = (0..STORE)
            .filter(|&table| on_disk.is_none_or(|old| old[table] != sums[table]))
            .map(|table| (format::sum_key(table), sums[table].encode()))
            .chain([(TXN_KEY.to_vec(), format::txn_row(txn.id() as u64, &sums))])
            .map(|(key, value)| (STORE, Op::Put { key, value }));
        self.apply(&mut txn, &own_rows.collect(), &mut sums)?;
        let older = self.last_commit.older_meta();
        txn.commit().inspect_err(|_| {
            // The error of the commit is the one to report.
            if let Ok(data) = self.env.try_clone_inner_file() {
                let _ = older.put_back(&data);
            }
        })?;
        self.last_commit.advance()?;
        self.checked_txn.store(last + 1, Relaxed);
        *on_disk = Some(sums);
        Ok(())
    }

    fn apply(&self, txn: &mut RwTxn, batch: &Batch, sums: &mut Sums) -> Result<(), Error> {
        let puts = puts_of(batch)?;
        let mut puts = puts.iter().peekable();
        let (mut stored, mut unsummed) = (Vec::new(), Sum::default());
        for (position, (table, op)) in batch.iter().enumerate() {
            let (db, sum) = (
                self.dbs[*table],
                sums.get_mut(*table).unwrap_or(&mut unsummed),
            );
            match op {
                Op::Put { .. } | Op::PutPacked { .. } => {
                    // Rows that are appended to a table fill its pages completely.
                    let mut at_end = matches!(op, Op::PutPacked { .. });
                    while let Some(put) = puts.next_if(|put| put.op == position) {
                        let mac = self.macs.of(TABLES[*table], &put.key, put.value);
                        stored.clear();
                        stored.extend_from_slice(&mac);
                        stored.extend_from_slice(put.value);
                        sum.add(Sum::of(&stored));
                        if at_end {
                            match db.put_with_flags(txn, PutFlags::APPEND, &put.key, &stored) {
                                Ok(()) => continue,
                                Err(heed::Error::Mdb(MdbError::KeyExist)) => at_end = false,
                                Err(error) => return Err(error.into()),
                            }
                        }
                        if let Some(old) = db.get_or_put(txn, &put.key, &stored)? {
                            sum.remove(Sum::of(old));
                            if old != stored {
                                db.put(txn, &put.key, &stored)?;
                            }
                        }
                    }
                }
                Op::Delete { key } => {
                    if let Some(old) = db.get(txn, key)? {
                        sum.remove(Sum::of(old));
                        db.delete(txn, key)?;
                    }
                }
                Op::DeleteRange { lo, hi } => {
                    let range = (lower_bound(lo), Bound::Excluded(&hi[..]));
                    let mut read_ahead = ReadAhead::default();
                    for row in db.range(txn, &range)? {
                        let (_, old) = row?;
                        read_ahead.reached(*table, old);
                        sum.remove(Sum::of(old));
                    }
                    db.delete_range(txn, &range)?;
                }
            }
        }
        Ok(())
    }

    /// The state after the last durable batch.
    pub fn view(self: Arc<Self>) -> Result<View, Error> {
        let last = self.last_commit.check()?;
        let txn = self.env.clone().static_read_txn()?;
        let number = txn.id() as u64;
        check_lock_file(number, last)?;
        self.check_writer(&txn, number)?;
        Ok(View {
            txn,
            tables: self,
            read_ahead: RefCell::default(),
        })
    }

    /// Checks that transaction `number` wrote the trees with which `txn` began.
    fn check_writer(&self, txn: &RoTxn, number: u64) -> Result<(), Error> {
        let stored = self.dbs[STORE]
            .get(txn, TXN_KEY)
            .map_err(unreadable(STORE))?;
        if stored.map(format::writer) != Some(number) || self.checked_txn.load(Relaxed) != number {
            format::check_txn(&self.macs, stored, number)?;
            self.checked_txn.store(number, Relaxed);
        }
        Ok(())
    }

    /// The bytes of the pages with data, and of the whole map.
    pub fn space(self: Arc<Self>) -> Result<(usize, usize), Error> {
        self.view()?.checked(|view| {
            let mut used = 0;
            for db in &view.tables.dbs {
                let stat = db.stat(&view.txn)?;
                let pages = stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
                used += pages * stat.page_size as usize;
            }
            Ok((used, view.tables.env.info().map_size))
        })
    }

    pub fn flags(&self) -> Result<u32, Error> {
        Ok(self.env.get_flags()?)
    }
}

/// A row that the operation at position `op` of a batch writes.
struct Put<'a> {
    op: usize,
    key: Cow<'a, [u8]>,
    value: &'a [u8],
}

fn puts_of(batch: &Batch) -> Result<Vec<Put<'_>>, Error> {
    let mut puts = Vec::with_capacity(batch.len());
    for (op, (_, operation)) in batch.iter().enumerate() {
        let mut add = |key, value| puts.push(Put { op, key, value });
        match operation {
            Op::Put { key, value } => add(key.into(), &value[..]),
            Op::PutPacked { prefix, packed } => {
                for (id, value) in packed::pairs(packed)? {
                    add([&prefix[..], id].concat().into(), value);
                }
            }
            Op::Delete { .. } | Op::DeleteRange { .. } => {}
        }
    }
    Ok(puts)
}

/// One read transaction.
pub struct View {
    txn: RoTxn<'static, WithoutTls>,
    tables: Arc<Tables>,
    read_ahead: RefCell<ReadAhead>,
}

/// A part of a range, and the key with which the rest begins, if there is one.
pub type Chunk<T> = (T, Option<Vec<u8>>);
pub type Items = Vec<(Vec<u8>, Vec<u8>)>;

impl View {
    /// Runs `read`, whose result counts only if the file was not overwritten before its end.
    ///
    /// The first check keeps LMDB away from foreign pages, which can crash it.
    pub fn checked<T>(&self, read: impl FnOnce(&Self) -> Result<T, Error>) -> Result<T, Error> {
        self.tables.last_commit.check()?;
        let result = read(self);
        self.tables.last_commit.check()?;
        result
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let stored = self.tables.dbs[table]
            .get(&self.txn, key)
            .map_err(unreadable(table))?;
        let open = |stored| Ok(self.tables.macs.open(table, key, stored)?.to_vec());
        stored.map(open).transpose()
    }

    /// At most `most` keys and values with lo ≤ key < hi.
    pub fn items(
        &self,
        table: Table,
        lo: &[u8],
        hi: &[u8],
        most: usize,
    ) -> Result<Chunk<Items>, Error> {
        let (rows, next) = self.rows(table, lo, most, |key| (key < hi).then_some(true))?;
        let item = |(key, stored): &Row| (key.to_vec(), format::split(stored).1.to_vec());
        Ok((rows.iter().map(item).collect(), next))
    }

    /// From `lo` on, the rows whose key is `prefix` and a `wanted` id.
    pub fn packed(
        &self,
        table: Table,
        prefix: &[u8],
        lo: &[u8],
        wanted: impl Fn(&Id) -> bool,
    ) -> Result<Chunk<Vec<u8>>, Error> {
        let (rows, next) = self.rows(table, lo, usize::MAX, |key| {
            Some(key.strip_prefix(prefix)?.try_into().map_or(true, &wanted))
        })?;
        let mut out = Vec::with_capacity(rows.iter().map(|row| row.0.len() + row.1.len()).sum());
        for (key, stored) in rows {
            let id = key[prefix.len()..].try_into();
            let id = id.map_err(|_| format::damaged_row(table, key, "its key is no record id"))?;
            packed::push(&mut out, id, format::split(stored).1);
        }
        Ok((out, next))
    }

    /// Checked rows from `lo` on. `select` says whether to take a key, or None at the end.
    fn rows(
        &self,
        table: Table,
        lo: &[u8],
        most: usize,
        select: impl Fn(&[u8]) -> Option<bool>,
    ) -> Result<Chunk<Vec<Row<'_>>>, Error> {
        let (mut rows, mut bytes, mut next) = (Vec::new(), 0, None);
        let all = self.tables.dbs[table].range(&self.txn, &(lower_bound(lo), Bound::Unbounded));
        let mut read_ahead = self.read_ahead.borrow_mut();
        for row in all.map_err(unreadable(table))? {
            let (key, stored) = row.map_err(unreadable(table))?;
            read_ahead.reached(table, stored);
            match select(key) {
                None => break,
                Some(false) => {}
                Some(true) if rows.len() >= most || bytes >= CHUNK_BYTES => {
                    // The next call seeks this key. If it were damaged, rows would be skipped.
                    self.tables.macs.open(table, key, stored)?;
                    next = Some(key.to_vec());
                    break;
                }
                Some(true) => {
                    bytes += key.len() + stored.len();
                    rows.push((key, stored));
                }
            }
        }
        self.tables.macs.check(table, &rows)?;
        Ok((rows, next))
    }
}

/// LMDB refuses to seek the empty key.
fn lower_bound(lo: &[u8]) -> Bound<&[u8]> {
    if lo.is_empty() {
        Bound::Unbounded
    } else {
        Bound::Included(lo)
    }
}

fn unreadable(table: Table) -> impl Fn(heed::Error) -> Error {
    move |error| {
        Error::Damaged(format!(
            "table '{}' cannot be read ({error})",
            TABLES[table]
        ))
    }
}
