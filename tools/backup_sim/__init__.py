"""A simulator for backups: devices of one account, ordinary mishaps, and a check of every file."""
