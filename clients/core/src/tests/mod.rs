//! Tests of the core alone. `quorumvault conformance` tests its flows against a vault, through
//! each host.

mod calls;
mod certificates;
mod connection_files;
mod fake_host;
mod panics;
mod passkeys;
mod states;
mod vectors;
