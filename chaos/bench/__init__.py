"""Benchmarks of the vault; docs/performance.md has the method."""
