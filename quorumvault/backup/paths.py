r"""Paths in a backup: converts them to text and back, and compares them.

A path is a tuple of components, each the raw bytes from the file system. In text, bytes that are
not UTF-8, control characters and direction overrides are escaped as `\xNN` per byte, and a
backslash as `\\`. So a path can't manipulate a terminal, and the text, typed back, names the same
file.
"""

from __future__ import annotations

import os
import re
import unicodedata
from typing import TYPE_CHECKING, Final

from quorumvault_engines.text import CONTROLS

if TYPE_CHECKING:
    from quorumvault.backup.format.entries import EntryPath

_ESCAPE: Final = re.compile(rb"\\(?:\\|x([0-9a-fA-F]{2}))")


def path_text(path: EntryPath) -> str:
    """The path as text that is safe for a terminal; `parse_path_text` reverses it."""
    return "/".join(_escape_name(name) for name in path)


def _escape_name(name: bytes) -> str:
    return CONTROLS.sub(_escape, name.decode("utf-8", "surrogateescape").replace("\\", "\\\\"))


def _escape(control: re.Match[str]) -> str:
    return "".join(f"\\x{byte:02x}" for byte in control[0].encode("utf-8", "surrogateescape"))


def _unescape(text: bytes) -> bytes:
    return _ESCAPE.sub(
        lambda match: b"\\" if match[1] is None else bytes.fromhex(match[1].decode()), text
    )


def real_path(text: str) -> str:
    """The result of `path_text` without its escapes; a path that is not UTF-8 keeps them."""
    try:
        return _unescape(text.encode()).decode()
    except UnicodeDecodeError:
        return text


def parse_path_text(text: str) -> tuple[EntryPath, ...]:
    r"""The one or two paths that the text can mean: with escapes replaced, and literally.

    For example, `a\x41` can mean the file `aA` or a file whose name contains the backslash.
    """
    literal = os.fsencode(text)
    both = (_split(_unescape(literal)), _split(literal))
    return both[:1] if both[0] == both[1] else both


def _split(path: bytes) -> EntryPath:
    return tuple(name for name in path.split(b"/") if name not in {b"", b"."})


def comparable(name: bytes | str) -> str:
    """The form in which every option compares a typed name with a stored one.

    It is Unicode NFC, because a Mac stores accents in another form than keyboards type.
    """
    return unicodedata.normalize("NFC", os.fsdecode(name))


def comparable_device(name: str) -> str:
    """Like `comparable`, for the name of a device, whose case does not count."""
    return comparable(name.strip()).casefold()
