"""Tests of the Rust crate: Raft, OPAQUE, the threshold OPRF and signatures."""
