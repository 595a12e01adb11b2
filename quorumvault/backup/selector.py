"""Names one of the backups in a storage."""

from __future__ import annotations

from msgspec import Struct


class Selector(Struct, frozen=True, forbid_unknown_fields=True):
    """Which backup to read; by default the newest. A restore saves its selector to resume.

    Attributes:
        generation: the backup with this number.
        at_s: the last backup started at or before this Unix time.
        device: the name of the device whose backup to use.

    """

    generation: int | None = None
    at_s: float | None = None
    device: str | None = None

    @property
    def is_newest(self) -> bool:
        """Whether the newest backup is selected, because no number and no time is given."""
        return self.generation is None and self.at_s is None
