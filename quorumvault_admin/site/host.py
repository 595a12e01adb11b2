"""What `apply` needs to know about the way in which a machine runs the vault's programs."""

from __future__ import annotations

import os
import re
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.membership.cluster_file import split_address
from cluster.transport.names import is_address
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.site.layout import Layout
from quorumvault_admin.site.site_file import SERVICES

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import NodeEntry
    from quorumvault_admin.site.site_file import SiteFile

SOFTHSM: Final = "/usr/lib/softhsm/libsofthsm2.so"
HSM_STEP: Final = (
    "add --hsm with the path of your HSM's PKCS#11 library, or --hsm softhsm for a test "
    "(docs/operate/hsm.md)"
)
TOKEN_LABEL: Final = "vault"  # noqa: S105 - the name of an HSM token
NODE_HOME: Final = "/var/lib/quorumvault"
"""Where the node itself sees `Layout.home`, in a container too."""
NODE: Final = "node"
NODE_LISTENERS: Final = {
    name: f"QUORUMVAULT_LISTEN_{name.upper()}" for name in ("client", "peer", "admin", "ops")
}
"""The keys of `[listen]`, each with the variable that takes precedence."""

Step = tuple[str, ...]


class Listener(NamedTuple):
    """An address on which a program of the machine listens."""

    program: str
    address: tuple[str, int]
    setting: str
    """Tells the operator where the address is set."""
    name: str = ""


class Host:
    """A plain folder, from which Helm or `cluster deploy` takes the files."""

    other_folder = ""
    """Begins the advice for an empty machine, if an installation can be in another folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.record = folder / "site.json"

    def layout(self, seat: int) -> Layout:
        """The folders for this seat, or for SERVICES."""
        return self.services_layout() if seat == SERVICES else self.node_layout()

    def node_layout(self) -> Layout:
        """The folders if this machine has a node."""
        return self._flat(self.folder)

    def services_layout(self) -> Layout:
        """The folders if this machine has the backup service and the probe."""
        return self._flat(self.folder / "operator")

    def _flat(self, tls: Path) -> Layout:
        folder = self.folder
        keys = (tls / name for name in ("cert.pem", "key.pem", "key.pem.old", "pending-key.pem"))
        return Layout(
            home=folder,
            tls=tls,
            ca=folder / "ca.pem",
            config=folder / "config",
            probe_key=folder / "probe.key",
            clients=(folder,),
            seat=(folder / "cluster.json", *keys, folder / "seat.package", folder / "probe.key"),
            owner=(os.getuid(), os.getgid()),
            owned={folder: 0o700},
        )

    def package_name(self, seat: int) -> str:  # noqa: ARG002 - a subclass needs it
        """The name of the seat package in `Layout.home`."""
        return "seat.package"

    def configure(self, file: SiteFile, hsm: str) -> None:
        """Write the settings for a new node or new services, and keep those of the operator.

        `hsm` is the PKCS#11 library for a new node.toml.
        """


class RunningHost(Host, ABC):
    """A machine that also starts and stops the programs."""

    @property
    @abstractmethod
    def secrets(self) -> Path:
        """The folder with the HSM's PIN."""

    @abstractmethod
    def ops_address(self) -> tuple[str, int]:
        """Where the node's ops listener is, according to the settings."""

    @abstractmethod
    def listeners(self, seat: int) -> list[Listener]:
        """Where the programs will listen, as far as the machine has their settings yet."""

    @abstractmethod
    def runs(self, service: str) -> bool:
        """Whether this program of the services' machine runs."""

    @abstractmethod
    def service_checks(self) -> list[Step]:
        """Refuse wrong settings of the services, and return the steps that check the rest."""

    @abstractmethod
    def start_settings(self) -> list[bytes]:
        """The release, and all settings outside node.toml that only a restart applies."""

    def program_files(self, seat: int) -> dict[Path, bytes]:  # noqa: ARG002 - a subclass needs it
        """The files that must change for the machine to run the wanted release."""
        return {}

    def remarks(self, seat: int) -> list[str]:  # noqa: ARG002 - a subclass needs it
        """Further lines for the plan."""
        return []

    def repair(self, seat: int) -> None:
        """Create missing folders, and let the programs read the secrets that the operator added."""
        self.layout(seat).make_folders()


def may_use_ipv6(*nodes: NodeEntry) -> bool:
    """Whether one of these nodes has a name or an IPv6 address, and not only IPv4 addresses."""
    hosts = (split_address(each)[0] for node in nodes for each in node.addresses.values())
    return any(":" in host or not is_address(host) for host in hosts)


def hsm_module(choice: str) -> str:
    """The PKCS#11 library that an operator has chosen. It needs no quoting in TOML or in a step."""
    if choice.lower() == "softhsm":
        return SOFTHSM
    if not re.fullmatch(r"(/[\w.+@=,:~-]+)+", choice, re.ASCII):
        raise InvalidInputError(
            f"{choice!r} names no HSM: give 'softhsm', or the absolute path of a PKCS#11 library. "
            "If that path has spaces or other special characters, give a link to it"
        )
    return choice


def hsm_table(module: str, pin_file: str) -> str:
    """The table `[hsm]` of a new node.toml."""
    return f'[hsm]\nmodule = "{module}"\ntoken_label = "{TOKEN_LABEL}"\npin_file = "{pin_file}"\n'
