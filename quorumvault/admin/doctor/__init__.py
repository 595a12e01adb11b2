"""Checks of one node on its machine, and of a running cluster."""
