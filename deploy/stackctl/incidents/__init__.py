"""Incidents that `make incident` causes for practice. The tests before a release use them too."""
