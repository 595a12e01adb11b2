"""Benchmarks of the vault; docs/internals/benchmarks.md has the method."""
