"""A node of several worker processes (docs/spec/workers.md)."""
