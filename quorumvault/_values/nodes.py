"""The address of a node."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A node's URL for clients. If you give `node` or `seat`, the node at the URL must match."""

    url: str
    node: int | None = None
    seat: int | None = None
    dc: str | None = None
