"""The commands of the compose deployment (docs/operate/containers.md).

They use only the standard library, because they run before `make setup`, or without it. Every
command checks before it changes anything, and can be repeated after an interruption.
"""

import sys
from pathlib import Path
from typing import Final

DEPLOY: Final = Path(__file__).resolve().parents[1]
SEATS: Final = (1, 2, 3, 4, 5)


class StackError(Exception):
    """An error that ends the command with `code`. It names the cause and the next step."""

    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code


def say(text: str) -> None:
    """Write a line of progress or an error."""
    sys.stderr.write(f"{text}\n")
