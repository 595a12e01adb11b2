"""Tests with five real node processes."""
