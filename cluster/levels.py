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
"""Every node that speaks a link version of this program knows this level."""
HIGHEST_LEVEL: Final = 5
LEVELS: Final = tuple(range(FIRST_LEVEL, HIGHEST_LEVEL + 1))


def unknown_level(level: int) -> str:
    """Return why this program refuses data of a higher level, with the next step."""
    return (
        f"the vault was finalized at level {level}, and this program knows levels up to"
        f" {HIGHEST_LEVEL}: run the release that finalized it, or a later one"
    )


LINK_4: Final = 4
"""The link version of release 0.9.0, which is the oldest that a node speaks."""
LINK_5: Final = 5
"""The newest link version. versions.md lists what only this version may carry."""
