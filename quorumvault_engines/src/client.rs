//! The client's core for the Python SDK, documented in `_engines.pyi`.
//!
//! Only Argon2id releases the GIL. A step is short, and no fork can happen while it has a lock of
//! the memory.

use std::sync::{Mutex, PoisonError};

use pyo3::create_exception;
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use quorumvault_core::{
    Call, Error, ErrorKind, Memory, Password, Peer, Result, from_json, guarded, provenance, saved,
};
use zeroize::Zeroizing;

create_exception!(
    quorumvault_engines._engines,
    CoreError,
    PyException,
    "An error of the client's core. Its argument is the error in JSON."
);

type Bytes<'py> = Bound<'py, PyBytes>;

fn exception(error: Error) -> PyErr {
    CoreError::new_err(serde_json::to_string(&error).unwrap_or_default())
}

fn unwritable(_: serde_json::Error) -> Error {
    ErrorKind::Internal.error("a message cannot be written as JSON")
}

#[pyclass(frozen, module = "quorumvault_engines._engines")]
struct CoreMemory(Memory);

#[pymethods]
impl CoreMemory {
    #[new]
    fn new() -> Self {
        Self(Memory::default())
    }

    fn for_connection(&self) -> Self {
        Self(self.0.for_connection())
    }

    fn for_account(&self) -> Self {
        Self(self.0.for_account())
    }

    fn forget_nodes(&self) {
        self.0.forget_nodes();
    }

    fn forget_guesses(&self) {
        self.0.forget_guesses();
    }
}

/// The call is gone after `close`, and after a step that has failed or panicked.
#[pyclass(frozen, module = "quorumvault_engines._engines")]
struct CoreCall(Mutex<Option<Call>>);

#[pymethods]
impl CoreCall {
    #[new]
    fn new(task: &[u8], memory: &CoreMemory) -> PyResult<Self> {
        let call = guarded(|| Ok(Call::remembering(from_json(task)?, memory.0.clone())));
        Ok(Self(Mutex::new(Some(call.map_err(exception)?))))
    }

    fn step<'py>(&self, py: Python<'py>, given: &[u8]) -> PyResult<Bytes<'py>> {
        let step = guarded(|| {
            let mut slot = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let closed = || ErrorKind::Internal.error("the call is already over");
            let mut call = slot.take().ok_or_else(closed)?;
            let step = call.step(from_json(given)?);
            *slot = Some(call);
            serde_json::to_vec(&step).map_err(unwritable)
        });
        Ok(PyBytes::new(py, &Zeroizing::new(step.map_err(exception)?)))
    }

    fn close(&self) -> PyResult<()> {
        let call = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let dropped = guarded(|| {
            drop(call);
            Ok(())
        });
        dropped.map_err(exception)
    }
}

#[pyfunction]
fn core_stretch<'py>(py: Python<'py>, given: &[u8]) -> PyResult<Bytes<'py>> {
    let output = py.detach(|| guarded(|| quorumvault_core::stretch(given)));
    Ok(PyBytes::new(py, &output.map_err(exception)?))
}

#[pyfunction]
fn core_password_forms<'py>(
    py: Python<'py>,
    typed: &[u8],
    nfd_guess: bool,
) -> PyResult<(Bytes<'py>, Option<Bytes<'py>>)> {
    let password = guarded(|| Password::of(&from_json(typed)?)).map_err(exception)?;
    let second = password.second(nfd_guess).map(|it| PyBytes::new(py, it));
    Ok((PyBytes::new(py, &password.first), second))
}

#[pyfunction]
fn core_check_certificate(peer: &[u8], certificate: &[u8]) -> PyResult<(String, u64, Option<u64>)> {
    let holder = guarded(|| from_json::<Peer>(peer)?.accept(certificate)).map_err(exception)?;
    Ok((holder.cluster_id.to_string(), holder.node, holder.seat))
}

#[pyfunction]
fn core_provenance(
    sent_id: &str,
    returned_ids: &str,
    status: u16,
    body: &str,
) -> PyResult<(bool, bool, Option<String>)> {
    let judge = || -> Result<_> {
        Ok((
            provenance::is_cached(sent_id, returned_ids),
            provenance::is_foreign(sent_id, returned_ids, status, body),
            provenance::doubtful_id(sent_id, returned_ids, status),
        ))
    };
    guarded(judge).map_err(exception)
}

#[pyfunction]
fn core_summarize_state(state: &str, key: &[u8]) -> PyResult<String> {
    guarded(|| serde_json::to_string(&saved::summarize(state, key)?).map_err(unwritable))
        .map_err(exception)
}

#[pyfunction]
fn core_disown_others(state: &str, kept: &[u8]) -> PyResult<Option<String>> {
    let changed = guarded(|| saved::disown_others(state, kept)).map_err(exception)?;
    Ok(changed.map(|text| text.to_string()))
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("CoreError", module.py().get_type::<CoreError>())?;
    module.add_class::<CoreMemory>()?;
    module.add_class::<CoreCall>()?;
    module.add_function(wrap_pyfunction!(core_stretch, module)?)?;
    module.add_function(wrap_pyfunction!(core_password_forms, module)?)?;
    module.add_function(wrap_pyfunction!(core_check_certificate, module)?)?;
    module.add_function(wrap_pyfunction!(core_provenance, module)?)?;
    module.add_function(wrap_pyfunction!(core_summarize_state, module)?)?;
    module.add_function(wrap_pyfunction!(core_disown_others, module)?)?;
    Ok(())
}
