"""Restores a lost vault from its backups (docs/spec/restore.md)."""
