//! Checks a whole store before LMDB opens it, in one pass over the file on all cores (I9).
//!
//! 1. One thread reads the branch pages, and so learns of every leaf.
//! 2. All threads read the leaves in the order of the file. They check pages and MACs, and count
//!    records and ledger rows. Sums and hashes do not depend on the order.
//! 3. What was found is compared with the stored counts and sums.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;

use pyo3::prelude::*;

use super::Error;
use super::format::{self, Macs, Row, STORE, Sum, Sums, TABLES, TXN_KEY, Table};
use super::pages::{Meta, PageFile};
use super::trees::{Outline, Trees};
use crate::census::{Rules, Tally};
use crate::packed::{Id, Pair};

/// A thread reads this many pages at once: they stay in the cache of its core.
const RUN_PAGES: u64 = 128;
/// More threads would only wait for the memory or the disk.
const MAX_THREADS: usize = 32;
const FORMAT_KEY: &[u8] = b"format";
/// Shard (u16) and slot, before the id in the key of a record, or of a row of a sharded ledger.
const SLOT_PREFIX_BYTES: usize = 3;

/// The cores on which the process may run, or fewer if a control group limits its CPU time.
#[pyfunction]
pub fn whole_cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// By table and prefix of the keys; None if a row is not valid.
type Tallies = BTreeMap<(&'static str, Vec<u8>), Option<Tally>>;

/// What one thread or all of them have found.
#[derive(Default)]
struct Found {
    sums: Sums,
    tallies: Tallies,
}

impl Found {
    fn note(&mut self, place: (&'static str, Vec<u8>), tally: Option<Tally>) {
        match (
            self.tallies.entry(place).or_insert(Some(Tally::default())),
            tally,
        ) {
            (Some(total), Some(tally)) => total.merge(tally),
            (total, _) => *total = None,
        }
    }

    fn count(&mut self, table: &'static str, rows: &[Row], rules: Rules) {
        let has_slot = |row: &Row| row.0.len() == SLOT_PREFIX_BYTES + size_of::<Id>();
        let prefix_bytes = match table {
            "records" => SLOT_PREFIX_BYTES,
            "ledger" if rows.first().is_some_and(has_slot) => SLOT_PREFIX_BYTES,
            "ledger" => 0,
            _ => return,
        };
        for rows in rows.chunk_by(|a, b| a.0.get(..prefix_bytes) == b.0.get(..prefix_bytes)) {
            if let Some(prefix) = rows[0].0.get(..prefix_bytes) {
                self.note((table, prefix.to_vec()), tally(table, prefix, rows, rules));
            }
        }
    }
}

fn tally(table: &str, prefix: &[u8], rows: &[Row], rules: Rules) -> Option<Tally> {
    let mut pairs: Vec<Pair> = Vec::with_capacity(rows.len());
    for (key, stored) in rows {
        pairs.push((
            key[prefix.len()..].try_into().ok()?,
            format::split(stored).1,
        ));
    }
    let mut tally = Tally::default();
    let counted = match prefix.first_chunk().filter(|_| table == "records") {
        Some(shard) => tally.records(&pairs, u16::from_be_bytes(*shard).into(), rules),
        None => tally.ledger_rows(&pairs),
    };
    counted.ok().map(|()| tally)
}

#[derive(Clone, Copy)]
struct Leaf {
    page: u64,
    /// Its position in `Pass::tables`, and in the outline there.
    place: (u32, u32),
}

/// Step 2.
struct Pass<'a> {
    file: &'a PageFile,
    trees: &'a Trees<'a>,
    /// Of a table without a sum, only the pages are checked.
    tables: Vec<(Option<Table>, Outline)>,
    macs: &'a Macs,
    rules: Option<Rules>,
}

impl Pass<'_> {
    fn on_all_cores(&self, workers: NonZeroUsize) -> PyResult<Found> {
        let mut leaves = Vec::new();
        for (table, (_, outline)) in (0..).zip(&self.tables) {
            let pages = (0..).zip(&outline.leaves);
            leaves.extend(pages.map(|(leaf, &page)| Leaf {
                page,
                place: (table, leaf),
            }));
        }
        leaves.sort_unstable_by_key(|leaf| leaf.page);
        let runs = leaves.chunk_by(|a, b| a.page / RUN_PAGES == b.page / RUN_PAGES);
        let runs: Vec<&[Leaf]> = runs.rev().collect();
        let threads = (whole_cores().min(MAX_THREADS).div_ceil(workers.get())).min(runs.len());
        let runs = Mutex::new(runs);
        thread::scope(|scope| {
            let help = || self.work(&runs, || Ok(()));
            let spawn = |_| thread::Builder::new().spawn_scoped(scope, help).ok();
            let others: Vec<_> = (1..threads).map_while(spawn).collect();
            let mut found = self.work(&runs, || Python::attach(|py| py.check_signals()))?;
            for other in others {
                let part = other
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
                for (total, sum) in found.sums.iter_mut().zip(part.sums) {
                    total.add(sum);
                }
                for (place, tally) in part.tallies {
                    found.note(place, tally);
                }
            }
            Ok(found)
        })
    }

    /// Takes runs until none is left; after an error, it leaves none to the other threads.
    fn work(&self, runs: &Mutex<Vec<&[Leaf]>>, go_on: fn() -> PyResult<()>) -> PyResult<Found> {
        let (mut found, mut data) = (Found::default(), Vec::new());
        loop {
            let Some(run) = runs.lock().map_err(Error::from)?.pop() else {
                return Ok(found);
            };
            if let Err(error) = go_on().and_then(|()| Ok(self.run(run, &mut data, &mut found)?)) {
                runs.lock().map_err(Error::from)?.clear();
                return Err(error);
            }
        }
    }

    fn run(&self, run: &[Leaf], data: &mut Vec<u8>, found: &mut Found) -> Result<(), Error> {
        let (first, size) = (run[0].page, self.file.page_bytes);
        self.file
            .read_into(first, run[run.len() - 1].page - first + 1, data)?;
        let mut by_key = run.to_vec();
        by_key.sort_unstable_by_key(|leaf| leaf.place);
        for leaves in by_key.chunk_by(|a, b| a.place.0 == b.place.0) {
            let (table, outline) = &self.tables[leaves[0].place.0 as usize];
            let mut rows = Vec::new();
            for leaf in leaves {
                let page = &data[(leaf.page - first) as usize * size..][..size];
                self.trees
                    .leaf(outline, leaf.place.1 as usize, page, &mut rows)?;
            }
            let Some(table) = *table else { continue };
            let rows: Vec<Row> = rows.iter().map(|(key, stored)| (*key, &**stored)).collect();
            self.macs.check(table, &rows)?;
            for (_, stored) in &rows {
                found.sums[table].add(Sum::of(stored));
            }
            if let Some(rules) = self.rules {
                found.count(TABLES[table], &rows, rules);
            }
        }
        Ok(())
    }
}

#[pyclass(frozen, module = "quorumvault_engines._engines")]
pub struct StoreFile {
    file: PageFile,
    newest: Meta,
    older: Meta,
}

impl StoreFile {
    fn own_row(&self, meta: &Meta, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.file.look_up(meta, TABLES[STORE], key)
    }

    /// Step 3.
    fn compare(&self, pass: &Pass, found: &Sums) -> Result<(), Error> {
        for (_, outline) in &pass.tables {
            outline.check_counts()?;
        }
        pass.trees.check_no_page_is_lost()?;
        let written = format::read_sums(pass.macs, |key| self.own_row(&self.newest, key))?;
        for (table, name) in TABLES[..STORE].iter().enumerate() {
            if pass.tables.iter().all(|(each, _)| *each != Some(table)) {
                return Err(Error::Damaged(format!("table '{name}' is missing")));
            }
            if found[table] != written[table] {
                return Err(Error::Damaged(format!(
                    "table '{name}' has {} rows where {} were written, or other ones",
                    found[table].rows, written[table].rows
                )));
            }
        }
        // LMDB uses the meta page with the higher number, so a flipped bit in either number could
        // bring back the previous batch. Only before the first batch is there no row.
        for meta in [&self.newest, &self.older] {
            let stored = self.own_row(meta, TXN_KEY)?;
            if stored.is_some() || self.own_row(meta, FORMAT_KEY)?.is_some() {
                format::check_txn(pass.macs, stored.as_deref(), meta.txn)?;
            }
        }
        Ok(())
    }
}

#[pymethods]
impl StoreFile {
    #[new]
    fn new(path: PathBuf) -> Result<Self, Error> {
        let (file, newest, older) = PageFile::open(&path)?;
        Ok(Self {
            file,
            newest,
            older,
        })
    }

    fn look_up(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.file.look_up(&self.newest, table, key)
    }

    fn check_branches(&self, py: Python<'_>) -> Result<(), Error> {
        py.detach(|| Trees::new(&self.file, &self.newest)?.tables().map(drop))
    }

    fn check(
        &self,
        py: Python<'_>,
        state_key: [u8; 32],
        rules: Option<Rules>,
        workers: NonZeroUsize,
    ) -> PyResult<Tallies> {
        py.detach(|| {
            let trees = Trees::new(&self.file, &self.newest)?;
            let summed = |name: &[u8]| TABLES[..STORE].iter().position(|t| t.as_bytes() == name);
            let tables = trees.tables()?.into_iter();
            let pass = Pass {
                file: &self.file,
                trees: &trees,
                tables: tables.map(|(name, tree)| (summed(&name), tree)).collect(),
                macs: &Macs::new(&state_key),
                rules,
            };
            let found = pass.on_all_cores(workers)?;
            self.compare(&pass, &found.sums)?;
            Ok(found.tallies)
        })
    }
}
