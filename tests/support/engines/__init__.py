"""Helpers for tests of the Rust crate: an in-memory Raft cluster and an independent client."""
