"""Helpers for tests of backups: storage servers, devices, and a second implementation."""
