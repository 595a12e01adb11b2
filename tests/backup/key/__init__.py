"""Tests of the backup key: passwords, the 64 digits, and several devices."""
