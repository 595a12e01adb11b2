"""The format of backups of the vault (docs/spec/vault-backup.md)."""
