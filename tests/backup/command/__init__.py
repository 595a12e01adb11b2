"""Tests of the `quorumvault backup` commands."""
