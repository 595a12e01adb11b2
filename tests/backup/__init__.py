"""Tests of the backup library and its commands."""
