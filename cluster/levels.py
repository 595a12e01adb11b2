"""The levels of stored data that this program knows (versions.md, Levels).

A node writes at the level of its cluster file, which only `quorumvault cluster finalize` and a
restore raise, but never below `LOWEST_WRITTEN_LEVEL`.
"""

from __future__ import annotations

from typing import Final

FIRST_LEVEL: Final = 1
RESTORE_LEVEL: Final = 2
"""From this level on, a cluster file may have `restore`."""
ADDRESS_LEVEL: Final = 3
"""From this level on, the addresses of a member may change."""
LOWEST_WRITTEN_LEVEL: Final = 5
"""The lowest format level that a node writes. Every release that can connect to this one can read
it."""
UNDO_LEVEL: Final = 6
"""From this level on, a deletion can be undone."""
HIGHEST_LEVEL: Final = 6
LEVELS: Final = tuple(range(FIRST_LEVEL, HIGHEST_LEVEL + 1))


def unknown_level(level: int) -> str:
    """Return the error text for data of a format level that is too new for this program."""
    return (
        f"the vault was finalized at level {level}, and this program knows levels up to"
        f" {HIGHEST_LEVEL}: run the release that finalized it, or a later one"
    )
