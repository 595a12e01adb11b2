//! Checks records or ledger rows, and collects what a node keeps in memory about them (I8, I9).
//! `cluster/storage/census.py` explains the fields, `state_hash.py` beside it the hash.

use std::num::NonZeroU64;

use pyo3::prelude::*;
use sha2::{Digest as _, Sha256};

use crate::boundary::exception;
use crate::group::Malformed;
use crate::packed::{self, Id, Pair};
use crate::rows::{LedgerRow, Record};

type Digest = [u8; 32];

const EPOCH_SPAN: u64 = 1 << 40;
/// The kind of an entry that names a hidden key, as in `cluster/state_machine/endings.py`.
const HIDDEN: u8 = 3;

/// A sum of SHA-256(id ‖ value), mod 2^256.
#[derive(Clone, Copy, Default)]
struct StateHash {
    high: u128,
    low: u128,
}

impl StateHash {
    fn term(id: &Id, value: &[u8]) -> Self {
        let digest = Sha256::new_with_prefix(id).chain_update(value).finalize();
        Self {
            high: u128::from_be_bytes(std::array::from_fn(|at| digest[at])),
            low: u128::from_be_bytes(std::array::from_fn(|at| digest[16 + at])),
        }
    }

    fn plus(self, other: Self) -> Self {
        let (low, carry) = self.low.overflowing_add(other.low);
        let high = self
            .high
            .wrapping_add(other.high)
            .wrapping_add(carry.into());
        Self { high, low }
    }

    fn minus(self, other: Self) -> Self {
        let (low, borrow) = self.low.overflowing_sub(other.low);
        let high = self
            .high
            .wrapping_sub(other.high)
            .wrapping_sub(borrow.into());
        Self { high, low }
    }

    fn encode(self) -> Digest {
        let halves = [self.high.to_be_bytes(), self.low.to_be_bytes()];
        std::array::from_fn(|at| halves.as_flattened()[at])
    }
}

/// The number of shards, and the limit of guesses.
#[derive(Clone, Copy, FromPyObject)]
pub struct Rules(NonZeroU64, usize);

/// Of ledger rows, it has only `count`, `size` and `hash`.
#[pyclass(module = "quorumvault_engines._engines")]
#[derive(Default)]
pub struct Tally {
    #[pyo3(get)]
    count: u64,
    /// Bytes of the rows in a snapshot file, where each has an id and a length.
    #[pyo3(get)]
    size: usize,
    hash: StateHash,
    #[pyo3(get)]
    active: u64,
    #[pyo3(get)]
    locked: u64,
    full: Vec<(Id, u64)>,
    /// Active keys that an undo has brought back.
    #[pyo3(get)]
    undone: u64,
    /// Entries of `cluster/state_machine/endings.py`: id, era, locked.
    ended: Vec<[u8; 32 + 8 + 1]>,
    hidden: Vec<HiddenKey>,
}

/// The order of the fields sorts these keys by the time of their deletion.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct HiddenKey {
    deleted_ms: u64,
    record_id: Id,
    era: u64,
    registration_id: Id,
}

impl Tally {
    pub fn records(
        &mut self,
        pairs: &[Pair],
        shard: u64,
        Rules(shards, limit): Rules,
    ) -> Result<(), Malformed> {
        let refused = |why| Malformed::new(format!("shard {shard}: a stored record {why}"));
        for &(id, value) in pairs {
            if packed::shard_of(id, shards.get()) != shard {
                return Err(refused("is of another shard"));
            }
            let record = Record::parse(value).map_err(refused)?;
            self.locked += u64::from(record.locked);
            if let (Some(deleted_ms), Some(key)) = (record.deleted_ms, record.active) {
                self.hidden.push(HiddenKey {
                    deleted_ms,
                    record_id: *id,
                    era: record.era,
                    registration_id: *key.registration_id,
                });
                continue;
            }
            self.undone += u64::from(record.list_era.is_some());
            match record.active {
                Some(_) if record.attempts.len() < limit => self.active += 1,
                Some(_) => self.full.push((*id, record.era)),
                None if record.era % EPOCH_SPAN == 0 => {}
                None => {
                    let mut entry = [u8::from(record.locked); 41];
                    entry[..32].copy_from_slice(id);
                    entry[32..40].copy_from_slice(&record.era.to_be_bytes());
                    self.ended.push(entry);
                }
            }
        }
        self.count_and_hash(pairs);
        Ok(())
    }

    pub fn ledger_rows(&mut self, pairs: &[Pair]) -> Result<(), Malformed> {
        for (_, value) in pairs {
            LedgerRow::parse(value)
                .map_err(|why| Malformed::new(format!("a stored ledger row {why}")))?;
        }
        self.count_and_hash(pairs);
        Ok(())
    }

    fn count_and_hash(&mut self, pairs: &[Pair]) {
        self.count += pairs.len() as u64;
        for (id, value) in pairs {
            self.size += id.len() + 4 + value.len();
            self.hash = self.hash.plus(StateHash::term(id, value));
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.size += other.size;
        self.hash = self.hash.plus(other.hash);
        self.active += other.active;
        self.locked += other.locked;
        self.full.extend(other.full);
        self.undone += other.undone;
        self.ended.extend(other.ended);
        self.hidden.extend(other.hidden);
    }
}

#[pymethods]
impl Tally {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn add_records(
        &mut self,
        py: Python<'_>,
        packed: &[u8],
        shard: u64,
        rules: Rules,
    ) -> PyResult<()> {
        py.detach(|| self.records(&packed::pairs(packed)?, shard, rules))
            .map_err(exception)
    }

    fn add_ledger_rows(&mut self, py: Python<'_>, packed: &[u8]) -> PyResult<()> {
        py.detach(|| self.ledger_rows(&packed::pairs(packed)?))
            .map_err(exception)
    }

    fn hash(&self) -> Digest {
        self.hash.encode()
    }

    fn full(&mut self) -> Vec<(Id, u64)> {
        self.full.sort_unstable();
        self.full.clone()
    }

    fn ended(&mut self) -> Vec<u8> {
        self.ended.sort_unstable();
        self.hidden.sort_unstable();
        let mut entries = self.ended.as_flattened().to_vec();
        for key in &self.hidden {
            entries.extend(key.record_id);
            entries.extend(key.era.to_be_bytes());
            entries.push(HIDDEN);
            entries.extend(key.registration_id);
            entries.extend(key.deleted_ms.to_be_bytes());
        }
        entries
    }

    fn hidden(&mut self) -> Vec<u8> {
        self.hidden.sort_unstable();
        let mut queued = Vec::new();
        for key in &self.hidden {
            queued.extend(key.deleted_ms.to_be_bytes());
            queued.extend(key.record_id);
        }
        queued
    }
}

/// The state hash of these pairs, whatever their values are.
pub fn state_hash<'a>(pairs: impl Iterator<Item = Pair<'a>>) -> Digest {
    let terms = pairs.map(|(id, value)| StateHash::term(id, value));
    terms.fold(StateHash::default(), StateHash::plus).encode()
}

#[pyfunction]
fn state_hash_change(id: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> PyResult<Digest> {
    let id: &Id = id.try_into()?;
    let term = |value| StateHash::term(id, value);
    let [old, new] = [old, new].map(|value| value.map(term).unwrap_or_default());
    Ok(new.minus(old).encode())
}

/// Adds the census to the Python module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_function(wrap_pyfunction!(state_hash_change, module)?)?;
    module.add_class::<Tally>()
}
