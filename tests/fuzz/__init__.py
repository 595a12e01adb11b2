"""Tests that give random and damaged input to each decoder."""
