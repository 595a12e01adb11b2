"""A seeded search in which one or two nodes lie to a real client (docs/internals/testing.md)."""
