"""The commands `make gate`, `make platforms` and `make search` (docs/internals/releasing.md).

The gate starts before any environment exists, so this package uses only the standard library.
"""
