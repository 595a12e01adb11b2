"""Gathers the status of the whole node from its workers; this runs only in worker 0."""
