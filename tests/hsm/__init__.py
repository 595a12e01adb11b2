"""Tests of the HSM layer on real PKCS#11 tokens."""
