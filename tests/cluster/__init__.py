"""Tests of the state machine, the store, the Raft host and the links between nodes."""
