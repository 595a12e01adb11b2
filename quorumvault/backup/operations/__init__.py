"""Implements the longer methods of `Backup` as functions.

Each takes a `Parts`, which holds the profile, key store, vault and storage.
"""
