"""The calls of `Backup` that take several steps, as functions over its `Parts`."""
