"""Makes sure that the commands which messages suggest can be pasted as they are.

A suggested command must act on the same backup profile or vault as the command that printed it, and
no line break may split it.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Sequence

_ADMIN: Final = (
    "--connection",
    "[`' ]quorumvault (?:node (?:undrain|reload)|cluster (?:status|backup))",
)
_INHERITED: Final = {
    # A space or a quote is not enough here, because these messages name the user's files.
    "backup": ("--profile", "(?:`|: )quorumvault backup [a-z-]+"),
    **dict.fromkeys(("cluster", "doctor", "node"), _ADMIN),
}
"""Maps the running command to an option of it, and to a pattern for the suggested commands that
should get the same option."""
_COMMAND: Final = re.compile(
    r"`|--[a-z-]+ |\b(?:quorumvault(?:-local)?|chmod|docker|pip|sqlite3|ssh\S*|systemctl) "
)

_given: dict[str, str] = {}
"""Maps a pattern for suggested commands to the option and value that are inserted into them."""


def remember(arguments: Sequence[str]) -> None:
    """Remember the --profile or connection file of this command line, for use in suggestions."""
    _given.clear()
    if not arguments or arguments[0] not in _INHERITED:
        return
    option, commands = _INHERITED[arguments[0]]
    for before, word in pairwise(arguments):
        if before == option or word.startswith(f"{option}="):
            _given[commands] = f"{option} {shell_word(word.removeprefix(f'{option}='))}"


def completed(text: str) -> str:
    """Add the remembered option to each command that this message suggests."""
    for commands, words in _given.items():
        pattern = rf"{commands}(?![\w-]| {words.split()[0]})"
        text = re.sub(pattern, r"\g<0> " + words.replace("\\", r"\\"), text)
    return text


def has_command(text: str) -> bool:
    """Whether the message contains a command to paste.

    We must not wrap such a message, so that the command can be copied as one line.
    """
    return _COMMAND.search(text) is not None
