"""The console for messages and progress bars. Importing rich is slow, so it has its own module."""

import sys

from rich.console import Console

console = Console(stderr=True, highlight=False, soft_wrap=not sys.stderr.isatty())
"""Wraps lines on a terminal, and never in a log file."""
