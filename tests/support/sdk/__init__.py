"""Helpers for tests of the SDK: a vault behind TLS listeners, and a second client."""
