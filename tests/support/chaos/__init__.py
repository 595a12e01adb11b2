"""Helpers for scripted scenarios in the simulator, and for tests of the checkers."""
