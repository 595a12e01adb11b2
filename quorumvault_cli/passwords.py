"""Asks for an existing password, and avoids spending a guess on input that cannot be right."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from quorumvault._internal import password_bytes
from quorumvault_cli.terminal import ask_secret, confirm

if TYPE_CHECKING:
    from collections.abc import Collection

_STORED_WITH_CODES: Final = (
    "This prompt uses neither paste markers nor control characters. If the password was stored with"
    " them, give it with --password-file"
    " (docs/backup/troubleshooting.md, The right password is refused)."
)
_LINE_OF_DIGITS: Final = re.compile(r"(?i)(?:[0-9a-f]{4} ){3}[0-9a-f]{4}")
"""Matches one line of the 64 digits. They are shown in four lines, and a prompt reads only the
first line if the user pastes them."""


def ask_existing(question: str) -> str:
    """Read a password that was chosen earlier."""
    return ask_secret(question, advice=_STORED_WITH_CODES)


def ask_guess(question: str, refused: Collection[str | bytes] = ()) -> str:
    """Read a password for one guess, and ask for confirmation if it is probably wrong.

    `refused` has the passwords that the vault has already refused during this command.
    """
    while True:
        password = ask_existing(question)
        if password_bytes(password) in map(password_bytes, refused):
            doubt = "The vault has just refused this password."
        elif _looks_like_digits(password):
            doubt = "This looks like the 64 digits, which `backup` takes with --key."
        else:
            return password
        if confirm(f"{doubt} Spend a guess on it?"):
            return password


def _looks_like_digits(text: str) -> bool:
    from quorumvault.backup.key.digits import normalize
    from quorumvault.backup.key.similar_keys import DIGITS, UNREADABLE

    typed = normalize(text)
    is_whole = len(typed) == DIGITS and UNREADABLE not in typed
    return is_whole or _LINE_OF_DIGITS.fullmatch(text.strip()) is not None
