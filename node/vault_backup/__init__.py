"""What a node does for backups of the vault (docs/spec/vault-backup.md)."""
