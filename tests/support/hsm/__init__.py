"""Helpers for tests of the HSM layer: other PKCS#11 modules and programs that use a token."""
