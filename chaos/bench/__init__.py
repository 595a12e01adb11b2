"""Benchmarks of the vault; docs/reference/performance.md has the method."""
