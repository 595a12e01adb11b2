//! Raft (`multiraft`) and the server side of OPAQUE (`opaque_server`).
//! What clients need as well is in the crate `quorumvault-protocol`.
//! A node's store (`store`), and work on many rows at once (`packed`, `rows`, `census`).
//! The files that a node catches up or is restored from (`pairs`, `usual_rows`, `usual_restored`,
//! `row_writer`).
//! `boundary` exposes the modules to Python, and `client` exposes the crate `quorumvault-core`.
//! `_engines.pyi` documents that interface.

pub use quorumvault_protocol::{dleq, enc, group, opaque_client, sign, signed_share, threshold};

pub mod opaque_server;
pub mod packed;
pub mod rows;

#[cfg(feature = "python")]
mod boundary;
#[cfg(feature = "node")]
mod census;
#[cfg(feature = "python")]
mod client;
#[cfg(feature = "node")]
mod multiraft;
#[cfg(feature = "node")]
mod pairs;
#[cfg(feature = "node")]
mod row_writer;
#[cfg(feature = "node")]
mod store;
#[cfg(feature = "node")]
mod usual_restored;
#[cfg(feature = "node")]
mod usual_rows;

#[cfg(feature = "python")]
#[pyo3::pymodule]
fn _engines(module: &pyo3::Bound<'_, pyo3::types::PyModule>) -> pyo3::PyResult<()> {
    boundary::register(module)?;
    client::register(module)?;
    #[cfg(feature = "node")]
    multiraft::register(module)?;
    #[cfg(feature = "node")]
    store::register(module)?;
    #[cfg(feature = "node")]
    census::register(module)?;
    #[cfg(feature = "node")]
    usual_rows::register(module)?;
    #[cfg(feature = "node")]
    usual_restored::register(module)?;
    Ok(())
}
