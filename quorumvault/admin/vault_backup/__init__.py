"""Backups of the vault itself: fetch them from the nodes, store them, and remove old ones."""
