"""Tests of the stored format of backups, also against a second implementation."""
