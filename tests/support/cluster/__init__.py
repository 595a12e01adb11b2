"""Helpers for tests of the cluster package: records, cluster files, links and forged state."""
