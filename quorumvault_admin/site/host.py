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
"""The path of `Layout.home` as the node sees it, whether or not the node runs in a container."""
NODE: Final = "node"
NODE_LISTENERS: Final = {
    name: f"QUORUMVAULT_LISTEN_{name.upper()}" for name in ("client", "peer", "admin", "ops")
}
"""Maps each key of `[listen]` in node.toml to the environment variable that overrides it."""

Step = tuple[str, ...]


class Listener(NamedTuple):
    """An address on which a program of the machine listens."""

    program: str
    address: tuple[str, int]
    setting: str
    """Tells the operator where the address is set."""
    name: str = ""


class Host:
    """A place to which a site file is applied.

    This base class is a plain folder, from which Helm or `cluster deploy` takes the files.
    """

    other_folder = ""
    """The first part of the advice in the error that nothing is installed. A subclass sets it if
    the installation could be in another folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.record = folder / "site.json"

    def layout(self, seat: int) -> Layout:
        """Return the folders of a node, or those of the services if `seat` is SERVICES."""
        return self.services_layout() if seat == SERVICES else self.node_layout()

    def node_layout(self) -> Layout:
        """Return the folders that this machine uses if it runs a node."""
        return self._flat(self.folder)

    def services_layout(self) -> Layout:
        """Return the folders that this machine uses if it runs the backup service and the probe."""
        return self._flat(self.folder / "operator")

    def _flat(self, tls: Path) -> Layout:
        folder = self.folder
        keys = (tls / name for name in ("cert.pem", "key.pem", "key.pem.old", "pending-key.pem"))
        others = (folder / name for name in ("seat.package", "probe.key", "withdrawn.json"))
        return Layout(
            home=folder,
            tls=tls,
            ca=folder / "ca.pem",
            config=folder / "config",
            probe_key=folder / "probe.key",
            clients=(folder,),
            seat=(folder / "cluster.json", *keys, *others),
            owner=(os.getuid(), os.getgid()),
            owned={folder: 0o700},
        )

    def package_name(self, seat: int) -> str:  # noqa: ARG002 - a subclass needs it
        """Return the file name that the seat package has in the folder `Layout.home`."""
        return "seat.package"

    def configure(self, file: SiteFile, hsm: str) -> None:
        """Write the settings for a new node or new services, and keep those of the operator.

        `hsm` is the PKCS#11 library for a new node.toml.
        """


class RunningHost(Host, ABC):
    """A host that not only stores the files, but also starts and stops the vault's programs."""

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
        """Whether the program with this name is running on the machine."""

    @abstractmethod
    def service_checks(self) -> list[Step]:
        """Refuse wrong settings of the services, and return the steps that check the rest."""

    @abstractmethod
    def start_settings(self) -> list[bytes]:
        """Return the settings whose change requires a restart.

        These are the release, and the settings outside node.toml that a reload does not apply.
        """

    def program_files(self, seat: int) -> dict[Path, bytes]:  # noqa: ARG002 - a subclass needs it
        """The files that must change for the machine to run the wanted release."""
        return {}

    def remarks(self, seat: int) -> list[str]:  # noqa: ARG002 - a subclass needs it
        """Return additional notes and warnings to show to the operator with the plan."""
        return []

    def repair(self, seat: int) -> None:
        """Create missing folders, and let the programs read the secrets that the operator added."""
        self.layout(seat).make_folders()


def may_use_ipv6(*nodes: NodeEntry) -> bool:
    """Whether any of these nodes has a host name or an IPv6 address, and so may need IPv6."""
    hosts = (split_address(each)[0] for node in nodes for each in node.addresses.values())
    return any(":" in host or not is_address(host) for host in hosts)


def hsm_module(choice: str) -> str:
    """Return the path of the PKCS#11 library that an operator has chosen.

    A path with special characters is refused, so the result needs no shell quoting.
    """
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
    import tomlkit  # noqa: PLC0415 - slow to import

    table = {"module": module, "token_label": TOKEN_LABEL, "pin_file": pin_file}
    return tomlkit.dumps({"hsm": table})
