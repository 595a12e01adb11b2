"""Tests that keep the documentation consistent with the code."""
