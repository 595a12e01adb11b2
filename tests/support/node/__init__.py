"""Helpers for tests of one node: in-process nodes, configurations and status reports."""
