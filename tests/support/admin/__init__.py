"""Helpers for tests of the operator's library: admin servers, authorities and lost vaults."""
