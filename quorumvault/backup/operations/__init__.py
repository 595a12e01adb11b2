"""Implements the longer methods of `Backup` as functions that take its `Parts`."""
