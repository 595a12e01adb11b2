//! The work of a node's store that is done for every row (I4, I9).
//! `_engines.pyi` documents the interface.
//!
//! - `format`: MACs and sums;
//! - `tables`, with `read_ahead`: writes and reads through LMDB;
//! - `failed_commit`: the repair of a meta page whose write has failed;
//! - `last_commit`: the check for an older copy that is written over the open files;
//! - `queue`: the way of a batch to the disk thread;
//! - `scan`, with `pages` and `trees`: the check of the whole file at a start.
//!
//! No thread waits for the GIL while it holds one of the mutexes here.

mod failed_commit;
mod format;
mod last_commit;
mod pages;
mod queue;
mod read_ahead;
mod scan;
mod tables;
mod trees;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use pyo3::create_exception;
use pyo3::exceptions::{PyException, PyOSError, PyValueError};
use pyo3::prelude::*;
use pyo3::pybacked::{PyBackedBytes, PyBackedStr};

use crate::packed::{Id, shard_of};
use format::{Mac, Macs, TABLES, Table};
use tables::{Batch, Chunk, Items, Op, Tables, View};

create_exception!(
    quorumvault_engines._engines,
    StoreDamage,
    PyException,
    "Stored bytes are not those that were written."
);

/// No message contains a stored value.
pub enum Error {
    Damaged(String),
    /// LMDB or the system refused.
    Failed(String),
}

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<Error> for PyErr {
    fn from(error: Error) -> Self {
        match error {
            Error::Damaged(what) => StoreDamage::new_err(what),
            Error::Failed(why) => PyOSError::new_err(why),
        }
    }
}

fn closed() -> Error {
    Error::Failed("it is closed".into())
}

fn table_named(name: &str) -> Result<Table, Error> {
    let found = TABLES.iter().position(|table| *table == name);
    found.ok_or_else(|| Error::Failed(format!("there is no table '{name}'")))
}

type PyOp = (PyBackedStr, PyBackedStr, PyBackedBytes, PyBackedBytes);

fn batch_from(ops: Vec<PyOp>) -> PyResult<Batch> {
    let convert = |(kind, table, first, second): PyOp| {
        let op = match (&*kind, first.to_vec(), second.to_vec()) {
            ("put", key, value) => Op::Put { key, value },
            ("put_packed", prefix, packed) => Op::PutPacked { prefix, packed },
            ("delete", key, _) => Op::Delete { key },
            ("delete_range", lo, hi) => Op::DeleteRange { lo, hi },
            _ => return Err(PyValueError::new_err(format!("unknown write '{kind}'"))),
        };
        Ok((table_named(&table)?, op))
    };
    ops.into_iter().map(convert).collect()
}

#[pyfunction]
fn store_mac(state_key: [u8; 32], table: &str, key: &[u8], value: &[u8]) -> Mac {
    Macs::new(&state_key).of(table, key, value)
}

#[pyclass(frozen, module = "quorumvault_engines._engines")]
struct StoreEnv(Mutex<Option<Arc<Tables>>>);

impl StoreEnv {
    fn tables(&self) -> Result<Arc<Tables>, Error> {
        self.0.lock()?.clone().ok_or_else(closed)
    }
}

#[pymethods]
impl StoreEnv {
    #[new]
    #[pyo3(signature = (path, state_key, map_bytes, *, new))]
    fn new(path: PathBuf, state_key: [u8; 32], map_bytes: usize, new: bool) -> Result<Self, Error> {
        let tables = Tables::open(&path, Macs::new(&state_key), map_bytes, new)?;
        Ok(Self(Mutex::new(Some(Arc::new(tables)))))
    }

    fn commit(&self, py: Python<'_>, ops: Vec<PyOp>) -> PyResult<()> {
        let batch = batch_from(ops)?;
        Ok(py.detach(|| self.tables()?.commit(&batch))?)
    }

    fn get(&self, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let view = self.tables()?.view()?;
        view.checked(|view| view.get(table_named(table)?, key))
    }

    #[pyo3(signature = (*, release_gil))]
    fn view(&self, release_gil: bool) -> Result<StoreView, Error> {
        let view = Mutex::new(Some(self.tables()?.view()?));
        Ok(StoreView { view, release_gil })
    }

    fn space(&self) -> Result<(usize, usize), Error> {
        self.tables()?.space()
    }

    fn flags(&self) -> Result<u32, Error> {
        self.tables()?.flags()
    }

    fn close(&self) -> Result<(), Error> {
        *self.0.lock()? = None;
        Ok(())
    }
}

#[pyclass(frozen, module = "quorumvault_engines._engines")]
struct StoreView {
    view: Mutex<Option<View>>,
    release_gil: bool,
}

impl StoreView {
    fn read<T: Send>(
        &self,
        py: Python<'_>,
        read: impl FnOnce(&View) -> Result<T, Error> + Send,
    ) -> Result<T, Error> {
        let locked = || self.view.lock()?.as_ref().ok_or_else(closed)?.checked(read);
        if self.release_gil {
            py.detach(locked)
        } else {
            locked()
        }
    }
}

#[pymethods]
impl StoreView {
    fn get(&self, py: Python<'_>, table: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.read(py, |view| view.get(table_named(table)?, key))
    }

    fn items(
        &self,
        py: Python<'_>,
        table: &str,
        lo: &[u8],
        hi: &[u8],
        most: NonZeroUsize,
    ) -> Result<Chunk<Items>, Error> {
        self.read(py, |view| {
            view.items(table_named(table)?, lo, hi, most.get())
        })
    }

    fn packed(
        &self,
        py: Python<'_>,
        table: &str,
        prefix: &[u8],
        lo: &[u8],
        shard: u64,
        shards: NonZeroU64,
    ) -> Result<Chunk<Vec<u8>>, Error> {
        let wanted = |id: &Id| shard_of(id, shards.get()) == shard;
        self.read(py, |view| {
            view.packed(table_named(table)?, prefix, lo, wanted)
        })
    }

    fn close(&self) -> Result<(), Error> {
        *self.view.lock()? = None;
        Ok(())
    }
}

/// Adds the store to the Python module.
pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("StoreDamage", module.py().get_type::<StoreDamage>())?;
    module.add_function(wrap_pyfunction!(store_mac, module)?)?;
    module.add_function(wrap_pyfunction!(scan::whole_cores, module)?)?;
    module.add_class::<scan::StoreFile>()?;
    module.add_class::<StoreEnv>()?;
    module.add_class::<StoreView>()?;
    module.add_class::<queue::CommitQueue>()
}
