"""The programs that only developers run. They never ship, and nothing that ships imports them."""

from pathlib import Path

ROOT = Path(__file__).parents[1]
"""The root of the repository."""
