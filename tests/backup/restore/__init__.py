"""Tests of restoring files from a backup."""
