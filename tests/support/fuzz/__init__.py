"""Helpers that generate and mutate input for the fuzz tests."""
