"""Helpers that read the documentation and the commands in it."""
