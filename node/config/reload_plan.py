"""What a reload changes: the difference between the running configuration and the files (pure).

The settings of `RELOADABLE` change in a running node. Other differences are
reported, at every reload until the node restarts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from node.config.running import RunningConfig
from node.config.schema import ARRAYS, RELOADABLE

if TYPE_CHECKING:
    from node.config.effective import Setting

_NAMES: Final = {
    "tls.cert_file": "tls.cert",
    "tls.key_file": "tls.key",
    "tls.ca_file": "tls.ca",
    "clients.cert_file": "clients.cert",
    "clients.key_file": "clients.cert",
}
"""The name under which a reload reports each TLS file, whether its path or its content has
changed."""


@dataclass(frozen=True, slots=True)
class ReloadPlan:
    """The settings that change now, those that need a restart, and the new configuration."""

    changed: tuple[str, ...]
    needs_restart: tuple[str, ...]
    outcome: RunningConfig


def plan(running: RunningConfig, offered: RunningConfig) -> ReloadPlan:
    """All differences, in the order of docs/reference/configuration.md."""
    before = {row.key: row for row in running.settings}
    after = {row.key: row for row in offered.settings}
    differs = {
        _name(key)
        for key in before.keys() | after.keys()
        if key not in before or key not in after or before[key].value != after[key].value
    } | _changed_files(running, offered)
    order = [_name(key) for key in {**before, **after}]
    names = tuple(name for name in dict.fromkeys(order) if name in differs)
    return ReloadPlan(
        changed=tuple(name for name in names if is_reloadable(name)),
        needs_restart=tuple(name for name in names if not is_reloadable(name)),
        outcome=_outcome(running, offered, before, after),
    )


def is_reloadable(name: str) -> bool:
    """Whether the setting with this name can change in a running node."""
    return name in RELOADABLE or name.partition(".")[0] in RELOADABLE


def _name(key: str) -> str:
    section = key.partition(".")[0]
    return section if section in ARRAYS else _NAMES.get(key, key)


def _changed_files(running: RunningConfig, offered: RunningConfig) -> set[str]:
    """Settings whose files have a different content."""
    old, new = running.pair, offered.pair
    found = set()
    if old.chain != new.chain:
        found.add("tls.cert")
    if old.own.public_key() != new.own.public_key():
        found.add("tls.key")
    if old.authorities != new.authorities:
        found.add("tls.ca")
    found |= {x for x in ARRAYS if getattr(running.config, x) != getattr(offered.config, x)}
    if running.public != offered.public:
        found.add("clients.cert")
    return found


def _outcome(
    running: RunningConfig,
    offered: RunningConfig,
    before: dict[str, Setting],
    after: dict[str, Setting],
) -> RunningConfig:
    config = running.config
    for name in RELOADABLE:
        section, _, key = name.partition(".")
        value = getattr(offered.config, section)
        if key:
            value = replace(getattr(config, section), **{key: getattr(value, key)})
        config = replace(config, **{section: value})
    settings = []
    for key in {**before, **after}:
        old, row = before.get(key), after.get(key)
        same = old is not None and row is not None and old.value == row.value
        kept = row if same or is_reloadable(_name(key)) else old
        if kept is not None:
            settings.append(kept)
    return RunningConfig(config, tuple(settings), offered.pair, offered.public)
