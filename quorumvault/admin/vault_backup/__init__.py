"""Backups of the vault itself (docs/spec/vault-backup.md). Start reading at `job.py`."""

from typing import Final

KEEP: Final = 24
"""How many backups stay in the storage unless the operator chooses another number."""
