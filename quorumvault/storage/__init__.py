"""Stores objects in a folder, on Google Drive, or at any provider that fsspec supports.

Both a user's file backups (`quorumvault.backup`) and the vault's own backups (`quorumvault_admin`)
are kept through this package, which imports neither of them. Start with `Storage` in `client.py`.

This file imports nothing, so that importing the errors does not load the storages.
"""
