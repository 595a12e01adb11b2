"""Converts between the stack's settings and Compose's variables, and keeps them in `.env`.

Plain Compose must make the same containers as `make up`, or it would replace all of them. So every
setting that differs from the default of the compose file is written to `.env`, and an edit of that
file counts as a setting. Compose cannot be asked for the values: version 1.29 prints them only as
folded YAML, which the standard library does not read.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from stackctl.folder import write
from stackctl.settings import PERMANENT, VARIABLES, Settings

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

_ASSIGNMENT: Final = re.compile(
    r"""\s*(?:export\s+)?(\w+)\s*=\s*(?:'(.*?)'|"(.*?)"|(.*?))(?:\s+#.*)?\s*"""
)
_DOUBTFUL: Final = re.compile(r"\s*(?:export\s+)?((?:QUORUMVAULT|COMPOSE)_\w+)\s*(:|=[^'#]*\$)")
"""Matches the lines of `.env` that versions of Compose read in different ways, or in which Compose
expands a variable."""
_UNCHANGED: Final = (*PERMANENT, "ports", "image", "monitoring_image", "backup_keep")
"""The settings that go to Compose without conversion, each as QUORUMVAULT_ followed by its name in
capitals."""


def to_variables(wanted: Settings) -> dict[str, str]:
    """Return Compose's variables for these settings. A default value becomes an empty string."""
    changed = dict(vars(wanted).items() - vars(Settings()).items())
    profiles = (each for each in ("monitoring", "grafana") if getattr(wanted, each) == "yes")
    return {
        **{f"QUORUMVAULT_{key.upper()}": changed.get(key, "") for key in _UNCHANGED},
        **storage_variables(wanted.backup_url),
        "QUORUMVAULT_MONITORING_PORTS": wanted.monitoring_ports if "ports" in changed else "",
        "QUORUMVAULT_WAN": changed.get("wan", ""),
        "QUORUMVAULT_RENEW_REPLICAS": "0" if wanted.renew == "no" else "",
        "COMPOSE_PROFILES": ",".join(profiles),
    }


def storage_variables(storage: str) -> dict[str, str]:
    """Return Compose's variables for the storage of the vault's backups.

    A URL is passed to the backup service, and a folder of the host is mounted as a volume.
    """
    return {
        "QUORUMVAULT_BACKUP_URL": storage if "://" in storage else "",
        "QUORUMVAULT_BACKUP_VOLUME": storage if storage.startswith("/") else "",
    }


def to_settings(variables: Mapping[str, str]) -> dict[str, str]:
    """Convert Compose's variables back to settings, under the names that `make up` takes."""
    found = {
        VARIABLES[key].name: variables.get(f"QUORUMVAULT_{key.upper()}", "")
        for key in (*_UNCHANGED, "wan", "backup_url")
    }
    profiles = variables.get("COMPOSE_PROFILES", "").split(",")
    found |= {each.upper(): "yes" for each in ("monitoring", "grafana") if each in profiles}
    found["RENEW"] = {"0": "no", "1": "yes"}.get(
        variables.get("QUORUMVAULT_RENEW_REPLICAS", ""), ""
    )
    found["BACKUP_URL"] = found["BACKUP_URL"] or variables.get("QUORUMVAULT_BACKUP_VOLUME", "")
    return found


def _lines(path: Path) -> list[str]:
    return path.read_text("utf-8-sig", "surrogateescape").splitlines() if path.exists() else []


def read(path: Path) -> dict[str, str]:
    """The variables of the file."""
    matches = filter(None, map(_ASSIGNMENT.fullmatch, _lines(path)))
    return {each[1]: each[2] or each[3] or each[4] or "" for each in matches}


def warnings(path: Path) -> list[str]:
    """A warning for each setting that may mean something else to Compose than to `read`."""
    return [
        f"warning: {path}, line {number}: make and Compose may read {match[1]} differently. "
        f"Write {match[1]}='VALUE', without variables"
        for number, line in enumerate(_lines(path), 1)
        if (match := _DOUBTFUL.match(line))
    ]


def update(path: Path, variables: Mapping[str, str]) -> None:
    """Set these variables, remove the empty ones, and keep all other lines."""
    old = read(path)
    changed = {name: value for name, value in variables.items() if old.get(name, "") != value}
    if changed:
        lines = [
            line
            for line in _lines(path)
            if not ((match := _ASSIGNMENT.fullmatch(line)) and match[1] in changed)
        ]
        lines += [f"{name}='{value}'" for name, value in changed.items() if value]
        write(path, "".join(f"{each}\n" for each in lines).encode(errors="surrogateescape"), 0o644)
