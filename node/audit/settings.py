"""The table `[audit]` of node.toml."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct


class AuditSettings(Struct, frozen=True, forbid_unknown_fields=True):
    """Retention goes by size alone, so that a wrong clock cannot erase the trail."""

    max_mib: Annotated[int, Meta(ge=1, le=1 << 20)] = 1024
