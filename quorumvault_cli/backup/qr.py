"""The 64 digits as a QR code in a terminal; half blocks put two rows of the code in one line.

Scanners need dark modules on a light background. If the terminal has colours, both are set.
Otherwise only the light modules are drawn, which is right on a dark background.
"""

from __future__ import annotations

import textwrap
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from rich.console import Console

QUIET: Final = 2
"""The width of the blank border around the QR code, in modules (its squares). The standard asks for
4, but scanners accept 2, and the code then fits into 24 lines."""
HALVES: Final = {(0, 0): "█", (0, 1): "▀", (1, 0): "▄", (1, 1): " "}
"""Maps an (upper, lower) pair of modules to the character that shows it. 1 is a dark module, and
only light modules are drawn."""
BLACK_ON_WHITE: Final = "\x1b[97;40m"
PLAIN: Final = "\x1b[0m"


def qr_lines(digits: str, terminal: Console) -> list[str]:
    """The lines of the code, or a sentence when the terminal cannot show it."""
    import segno

    # Upper case makes the code smaller: the alphanumeric mode has no lower case.
    text = "".join(digits.split()).upper()
    rows = [list(row) for row in segno.make(text, error="l", micro=False).matrix_iter(border=QUIET)]
    if len(rows[0]) > terminal.width:
        return _instead("The terminal is too narrow for a QR code.", terminal)
    if not _can_show(terminal.encoding):
        return _instead("The terminal's character set has no blocks for a QR code.", terminal)
    if len(rows) % 2:
        rows.append([0] * len(rows[0]))
    coloured = terminal.is_terminal and terminal.color_system is not None and not terminal.no_color
    lines = []
    for upper, lower in zip(rows[::2], rows[1::2], strict=True):
        line = "".join(HALVES[(int(a), int(b))] for a, b in zip(upper, lower, strict=True))
        lines.append(f"{BLACK_ON_WHITE}{line}{PLAIN}" if coloured else line)
    return [*lines, ""]


def _can_show(encoding: str) -> bool:
    try:
        "█▀▄".encode(encoding)
    except (UnicodeEncodeError, LookupError):
        return False
    return True


def _instead(why: str, terminal: Console) -> list[str]:
    return [*textwrap.wrap(f"({why})", terminal.width), ""]
