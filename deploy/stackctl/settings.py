"""The settings of a stack. Each is remembered until a command sets its variable again."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from stackctl import SEATS, StackError

if TYPE_CHECKING:
    from collections.abc import Mapping

DEFAULT_PROJECT: Final = "quorumvault"
PERMANENT: Final = ("net", "cluster_name", "grace_s", "limit", "shards", "undo_s")
"""The settings that are stored in the vault's cluster file, and can never change."""


@dataclass(frozen=True)
class Settings:
    """A stack's settings, as the strings that the user gave. `VARIABLES` has their syntax."""

    net: str = "172.30"
    ports: str = "1"
    cluster_name: str = "quorumvault"
    grace_s: str = "86400"
    limit: str = "10"
    shards: str = "16"
    undo_s: str = "604800"
    witness: str = "no"
    image: str = "quorumvault:local"
    monitoring_image: str = "quorumvault-monitoring:local"
    prebuilt: str = "none"
    overrides: str = "none"
    wan: str = "none"
    monitoring: str = "yes"
    grafana: str = "no"
    renew: str = "yes"
    backup_url: str = "volume"
    backup_keep: str = "24"
    ready_s: str = "120"

    @property
    def monitoring_ports(self) -> str:
        """The first digit of the monitoring services' ports.

        It is at most 5, because 69090 would not be a valid port.
        """
        return min(self.ports, "5")

    @property
    def monitors(self) -> dict[str, int]:
        """The monitoring services that publish a port, with that port."""
        ports = {"prometheus": 9090, "alertmanager": 9093} if self.monitoring == "yes" else {}
        ports |= {"grafana": 3000} if self.grafana == "yes" else {}
        return {name: int(f"{self.monitoring_ports}{port}") for name, port in ports.items()}

    def node_ports(self, seat: int) -> list[int]:
        """The published client, admin and ops port."""
        return [int(f"{self.ports}{seat}{end}") for end in ("443", "444", "090")]


class Variable(NamedTuple):
    """An environment or make variable, and what it accepts."""

    name: str
    pattern: str
    advice: str

    def read(self, environment: Mapping[str, str]) -> str:
        """Return the variable's value after checking its syntax; empty if it is not set."""
        value = environment.get(self.name, "").strip()
        if re.search("://.*:.*@", value):
            raise StackError(
                f"{self.name} has a password in it: put that into deploy/run/storage "
                "(deploy/README.md, Backups)"
            )
        if value and not re.fullmatch(self.pattern, value, re.ASCII):
            raise StackError(f"{self.name} is {value!r}: use {self.advice}")
        return value


_OCTET: Final = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_YES_NO: Final = ("yes|no", "yes or no")
_IMAGE: Final = (r"\w[\w./:@-]*", "the name of an image")
_STORAGE: Final = (
    r"volume|/[^:]*|(?!(?i:file|local):)[\w+.-]+://.*",
    "a storage URL, the absolute path of a folder without ':', or 'volume'",
)
VARIABLES: Final = {
    "net": Variable(
        "QUORUMVAULT_NET",
        rf"{_OCTET}\.{_OCTET}",
        "the first two numbers of private networks, such as 172.31",
    ),
    "ports": Variable("QUORUMVAULT_PORTS", "[1-6]", "the first digit of all ports, 1 to 6"),
    "cluster_name": Variable(
        "QUORUMVAULT_CLUSTER_NAME",
        r"[^\W_]([\w.-]{0,61}[^\W_])?",
        "up to 63 letters and digits, with '.', '-' or '_' between them",
    ),
    "grace_s": Variable(
        "QUORUMVAULT_GRACE_S",
        r"(?!120$)[1-9]\d{0,3}|[1-7]\d{4}|8[0-5]\d{3}|86[0-3]\d\d|86400",
        "seconds, 1 to 86400, but not 120, which a vault reads as a day",
    ),
    "limit": Variable("QUORUMVAULT_LIMIT", r"[1-9]\d?|100", "a number of guesses, 1 to 100"),
    "shards": Variable("QUORUMVAULT_SHARDS", rf"(?!0){_OCTET}|256", "a number of shards, 1 to 256"),
    "undo_s": Variable(
        "QUORUMVAULT_UNDO_S", r"[1-9]\d{0,4}|604800", "seconds, 1 to 99999, or 604800 for a week"
    ),
    "witness": Variable("WITNESS", *_YES_NO),
    "image": Variable("QUORUMVAULT_IMAGE", *_IMAGE),
    "monitoring_image": Variable("QUORUMVAULT_MONITORING_IMAGE", *_IMAGE),
    "prebuilt": Variable("PREBUILT", r"none|\w[\w./:-]*:[\w.-]+", "REGISTRY/NAME:TAG, or none"),
    "overrides": Variable(
        "QUORUMVAULT_OVERRIDES", "none|/[^:]+(:/[^:]+)*", "absolute paths separated by ':', or none"
    ),
    "wan": Variable("WAN", "none|lan|europe|world", "lan, europe, world or none"),
    "monitoring": Variable("MONITORING", *_YES_NO),
    "grafana": Variable("GRAFANA", *_YES_NO),
    "renew": Variable("RENEW", *_YES_NO),
    "backup_url": Variable("BACKUP_URL", *_STORAGE),
    "backup_keep": Variable("BACKUP_KEEP", r"[1-9]\d{0,2}", "a number of backups, 1 to 999"),
    "ready_s": Variable("QUORUMVAULT_READY_S", r"[1-9]\d{0,4}", "seconds, 1 to 99999"),
}

# These hold for one command.
PROJECT: Final = Variable(
    "QUORUMVAULT_PROJECT", "[a-z0-9][a-z0-9-]{0,62}", "lower-case letters, digits and '-'"
)
COMPOSE_PROJECT: Final = PROJECT._replace(name="COMPOSE_PROJECT_NAME")
RUN: Final = Variable("QUORUMVAULT_RUN", "/[^:]+", "an absolute path without ':'")
IMAGE: Final = Variable("IMAGE", *_IMAGE)
FROM: Final = Variable("FROM", *_STORAGE)
OPERATOR: Final = Variable(
    "OPERATOR", r"\w[\w.-]{0,62}", "up to 63 letters and digits, with '.', '-' or '_' between them"
)
ROLE: Final = Variable("ROLE", "viewer|support|backup|admin", "viewer, support, backup or admin")
SEAT: Final = Variable("SEAT", "[1-5]", "one number, 1 to 5")
ADOPT: Final = Variable("ADOPT", "yes|config", "yes or config")
KEEP: Final = Variable("KEEP", "backups", "KEEP=backups, or no KEEP= to delete everything")


def chosen_seats(environment: Mapping[str, str]) -> list[int]:
    """The seats that SEATS names, or all."""
    variable = Variable("SEATS", "[1-5]( +[1-5])*", "numbers from 1 to 5, separated by spaces")
    return list(dict.fromkeys(map(int, variable.read(environment).split())) or SEATS)


def merge(saved: Settings, environment: Mapping[str, str]) -> Settings:
    """Return the saved settings, overridden by the variables that the environment sets."""
    given = {key: value for key, each in VARIABLES.items() if (value := each.read(environment))}
    if given.get("grafana") == "yes":
        given["monitoring"] = "yes"
    elif given.get("monitoring") == "no":
        given["grafana"] = "no"
    return replace(saved, **given)


def check_change(old: Settings, new: Settings, *, running: bool) -> None:
    """Refuse a change that an existing vault cannot make one node at a time."""
    reasons = dict.fromkeys(
        PERMANENT,
        "that cannot change: leave the variable out, or create a new vault, either after 'make "
        "down' has destroyed this one, or beside it (deploy/README.md)",
    )
    if running:
        reasons["ports"] = "its clients use those ports: to change them, 'make stop' first"
    for key, reason in reasons.items():
        if getattr(old, key) != getattr(new, key):
            raise StackError(
                f"{VARIABLES[key].name} is {getattr(new, key)}, but the vault has "
                f"{getattr(old, key)}, and {reason}. Nothing was changed."
            )
