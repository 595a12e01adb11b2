//! Raft (`multiraft`) and OPAQUE with a threshold OPRF (`group`, `threshold`, `dleq`,
//! `opaque_server`, `opaque_client`), with their encoding and signatures (`enc`, `sign`).
//! A node's store (`store`), and work on many rows at once (`packed`, `rows`, `census`).
//! The files that a node catches up from (`pairs`, `usual_rows`).
//! `boundary` exposes the modules to Python; `_engines.pyi` documents that interface.

pub mod dleq;
pub mod enc;
pub mod group;
pub mod opaque_client;
pub mod opaque_server;
pub mod packed;
pub mod rows;
pub mod sign;
pub mod threshold;

#[cfg(feature = "python")]
mod boundary;
#[cfg(feature = "node")]
mod census;
#[cfg(feature = "python")]
mod multiraft;
#[cfg(feature = "node")]
mod pairs;
#[cfg(feature = "node")]
mod store;
#[cfg(feature = "node")]
mod usual_rows;

#[cfg(feature = "python")]
#[pyo3::pymodule]
fn _engines(module: &pyo3::Bound<'_, pyo3::types::PyModule>) -> pyo3::PyResult<()> {
    boundary::register(module)?;
    multiraft::register(module)?;
    #[cfg(feature = "node")]
    store::register(module)?;
    #[cfg(feature = "node")]
    census::register(module)?;
    #[cfg(feature = "node")]
    usual_rows::register(module)?;
    Ok(())
}
