//! What a restore makes of the usual record of a backup (restore.md, Records; I8). A usual record
//! is valid, has no pending registration and no extension, and keeps none of its attempts.
//!
//! The rule itself is in `cluster/state_machine/restore.py`. This module refuses nothing:
//! `quorumvault_admin/restore/records.py` judges every other record.
//! `tests/admin/test_usual_restored.py` compares the two.

use std::num::NonZeroU64;

use pyo3::prelude::*;

use crate::packed::{self, Id};
use crate::pairs::Pairs;
use crate::row_writer::RowWriter;
use crate::rows::Record;
use crate::usual_rows::id_matches;

struct Rules {
    shard: u64,
    shards: NonZeroU64,
    first_era: u64,
    kept_span: NonZeroU64,
    /// The attempts that a restore makes up. They replace as many attempts of the record.
    made_up: Vec<Id>,
}

impl Rules {
    fn is_usual(&self, id: &Id, record: &Record) -> bool {
        packed::shard_of(id, self.shards.get()) == self.shard
            && !record.is_extended()
            && record.pending.is_none()
            && record.attempts.len() <= self.made_up.len()
            && record.version < self.first_era
            && record.active.is_none_or(|active| id_matches(id, &active))
    }

    fn restored<'a>(&'a self, mut record: Record<'a>) -> Record<'a> {
        record.era = self.first_era + record.era % self.kept_span;
        record.version = (self.first_era + record.version % self.kept_span).max(record.era + 1);
        if record.active.is_some() {
            record.attempts = self.made_up.iter().collect();
        }
        record.last_proof = None;
        record
    }

    /// The bytes by which the attempts, the era and the version can lengthen one record.
    fn most_growth(&self) -> usize {
        (self.made_up.len() + 1) * (2 + size_of::<Id>())
    }

    /// The packed records and ledger rows of the usual records, and the ids of the others.
    fn restore(&self, backed_up: &Pairs) -> (Vec<u8>, Vec<u8>, Vec<Id>) {
        // With enough room from the start, the buffers are never copied.
        let room = backed_up.size() + backed_up.iter().len() * self.most_growth();
        let (mut records, mut rows) = (Vec::with_capacity(room), Vec::with_capacity(room));
        let (mut writer, mut others) = (RowWriter::default(), Vec::new());
        for (id, value) in backed_up.iter() {
            match Record::parse(value) {
                Ok(old) if self.is_usual(id, &old) => {
                    let new = self.restored(old);
                    packed::push(&mut records, id, writer.plain_record(&new));
                    packed::push(&mut rows, id, writer.ledger_row(&new));
                }
                _ => others.push(*id),
            }
        }
        (records, rows, others)
    }
}

#[pyfunction]
#[pyo3(signature = (backed_up, *, shard, shards, first_era, kept_span, made_up))]
fn usual_restored(
    py: Python<'_>,
    backed_up: &Pairs,
    shard: u64,
    shards: NonZeroU64,
    first_era: u64,
    kept_span: NonZeroU64,
    made_up: Vec<Id>,
) -> PyResult<(Pairs, Pairs, Vec<Id>)> {
    let rules = Rules {
        shard,
        shards,
        first_era,
        kept_span,
        made_up,
    };
    let (records, rows, others) = py.detach(|| rules.restore(backed_up));
    Ok((Pairs::of(py, &records)?, Pairs::of(py, &rows)?, others))
}

/// Adds `usual_restored` to the Python module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(usual_restored, module)?)
}
