//! The ledger's rule for snapshots (crypto.md, Ledger and snapshots; I1), for the usual record: it
//! is valid and active, and its row is absent or up to date. This module never changes a row and
//! refuses nothing: `cluster/snapshots/contents.py` judges every other record.
//! `tests/cluster/test_snapshot_contents.py` compares the result with `ledger.on_snapshot`.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::panic::resume_unwind;
use std::thread;

use pyo3::prelude::*;
use sha2::{Digest, Sha256};

use crate::enc::enc;
use crate::packed::{self, Id};
use crate::pairs::{Pairs, join};
use crate::row_writer::RowWriter;
use crate::rows::{Record, Registration};
use crate::sign;

/// Fewer accounts take only milliseconds, and are not worth a thread.
const MIN_ACCOUNTS_PER_THREAD: usize = 256;

/// A record id, with the record in the snapshot and this node's ledger row.
type Account<'a> = (&'a Id, Option<&'a [u8]>, Option<&'a [u8]>);

/// The packed rows to add to the ledger, and the ids of the records that are not usual.
#[derive(Default)]
struct Verdicts {
    rows: Vec<u8>,
    others: Vec<Id>,
}

struct Rules<'a> {
    cluster_id: &'a [u8],
    limit: usize,
    eras: Range<u64>,
    complete: bool,
}

impl Rules<'_> {
    /// The record and its active registration, if it is a usual one apart from id and proof.
    fn usual<'a>(&self, value: &'a [u8]) -> Option<(Record<'a>, Registration<'a>)> {
        let record = Record::parse(value).ok()?;
        let active = record.active?;
        let usual = !record.is_extended()
            && record.pending.is_none()
            && record.attempts.len() <= self.limit
            && self.eras.contains(&record.era)
            && self.eras.contains(&record.version);
        usual.then_some((record, active))
    }

    /// Whether the Activate and Prove rules accept the record for an account without a row.
    fn admits(&self, record: &Record, active: &Registration) -> bool {
        (!self.complete || self.eras.contains(&active.birth_era))
            && record.last_proof.is_none_or(|proof| {
                let era = proof.era.to_be_bytes();
                let fields = [
                    self.cluster_id,
                    active.registration_id,
                    &era,
                    proof.attempt_id,
                ];
                self.eras.contains(&proof.era)
                    && enc("prove", &fields).is_ok_and(|signed| {
                        sign::verify(active.proof_key, &signed, proof.signature)
                    })
            })
    }

    fn judge(&self, accounts: &[Account]) -> Verdicts {
        let (mut verdicts, mut writer) = (Verdicts::default(), RowWriter::default());
        for &(id, value, stored) in accounts {
            let usual = value.and_then(|value| self.usual(value));
            let Some((record, active)) = usual.filter(|(_, active)| id_matches(id, active)) else {
                verdicts.others.push(*id);
                continue;
            };
            let row = writer.ledger_row(&record);
            match stored {
                Some(stored) if stored == row => {}
                None if self.admits(&record, &active) => packed::push(&mut verdicts.rows, id, row),
                _ => verdicts.others.push(*id),
            }
        }
        verdicts
    }

    /// Gives each thread an equal part, because verifying proofs is most of a new node's work.
    fn judge_in_threads(&self, accounts: &[Account], threads: NonZeroUsize) -> Verdicts {
        let size = accounts.len().div_ceil(threads.get());
        let mut parts = accounts.chunks(size.max(MIN_ACCOUNTS_PER_THREAD));
        let first = parts.next().unwrap_or_default();
        thread::scope(|scope| {
            let spawn = |part| thread::Builder::new().spawn_scoped(scope, move || self.judge(part));
            let helpers: Vec<_> = parts.map(|part| (part, spawn(part))).collect();
            let mut all = self.judge(first);
            for (part, helper) in helpers {
                let verdicts = match helper {
                    Ok(helper) => helper.join().unwrap_or_else(|panic| resume_unwind(panic)),
                    Err(_refused_by_the_system) => self.judge(part),
                };
                all.rows.extend(verdicts.rows);
                all.others.extend(verdicts.others);
            }
            all
        })
    }
}

/// Whether the id of a registration follows from its fields and from the id of its record.
pub fn id_matches(record_id: &Id, registration: &Registration) -> bool {
    let era = registration.birth_era.to_be_bytes();
    let fields = [
        record_id,
        &era[..],
        registration.request,
        registration.proof_key,
    ];
    enc("registration-id", &fields)
        .is_ok_and(|named| Sha256::digest(named)[..] == registration.registration_id[..])
}

#[pyfunction]
#[pyo3(signature = (records, own, cluster_id, limit, eras, complete, threads=NonZeroUsize::MIN))]
fn usual_rows(
    records: &Bound<'_, Pairs>,
    own: &Pairs,
    cluster_id: &[u8],
    limit: usize,
    eras: (u64, u64),
    complete: bool,
    threads: NonZeroUsize,
) -> PyResult<(Pairs, Vec<Id>)> {
    let rules = Rules {
        cluster_id,
        limit,
        eras: eras.0..eras.1,
        complete,
    };
    let (py, records) = (records.py(), records.get());
    let verdicts = py.detach(|| {
        let accounts: Vec<Account> = join(records.iter(), own.iter()).collect();
        rules.judge_in_threads(&accounts, threads)
    });
    Ok((Pairs::of(py, &verdicts.rows)?, verdicts.others))
}

/// Adds `usual_rows` and the type of its arguments to the Python module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(usual_rows, module)?)?;
    module.add_class::<Pairs>()
}
