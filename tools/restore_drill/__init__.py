"""Loses a vault of five processes and restores it: `python -m tools.restore_drill`."""
