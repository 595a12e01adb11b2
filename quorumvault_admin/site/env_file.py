"""The file `.env` of a Compose project."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.site.layout import content
from quorumvault_engines.inputs.files import decode_text

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_PLAIN: Final = re.compile(r"""=\s*(["']?)(?!~)([^"'$\\#]*?)\1(\s+#.*)?\s*""")
"""Matches the values that every version of Compose reads in the same way, without expanding
anything in them."""


class EnvFile:
    """Reads and sets single settings, and keeps the operator's other lines."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def _text(self) -> str:
        return decode_text(content(self.path), str(self.path), "surrogateescape")

    def written(self, name: str) -> str | None:
        """Return the raw text after `name` in the last line that sets it, or None if none does."""
        lines: list[str] = re.findall(_line(name), self._text())
        return lines[-1] if lines else None

    def get(self, name: str, default: str = "") -> str:
        """Return a setting's value, or refuse one that Compose might read differently."""
        if (match := _PLAIN.fullmatch(self.written(name) or "=")) is None:
            raise self.refusal(name, "is not a plain value", f"write {name}=VALUE without $ ~ \\ #")
        return match[2] or default

    def refusal(self, name: str, problem: str, step: str) -> InvalidInputError:
        """The error for a setting that cannot be used."""
        return InvalidInputError(f"{self.path}: {name} {problem}. Nothing was changed: {step}")

    def with_values(self, values: Mapping[str, str | None]) -> bytes:
        """The file's content with these values. None removes a setting."""
        text = self._text()
        for name, value in values.items():
            if value is None:
                text = re.sub(_line(name), "", text)
            elif self.get(name) != value:
                lines = re.sub(_line(name), "", text).splitlines()
                text = "\n".join([*lines, f"{name}={value}", ""])
        return text.encode(errors="surrogateescape")


def _line(name: str) -> str:
    return rf"(?m)^[ \t]*(?:export[ \t]+)?{name}[ \t]*([=:].*)\n?"
