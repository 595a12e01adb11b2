"""Which faults the nodes of a demo can take, and for which of them they are prepared."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import tag
from chaos.notation import KINDS
from chaos.process.driver import ProcessDriver
from chaos.process.equipment import impossible
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.output import print_message

if TYPE_CHECKING:
    from quorumvault.local.cluster import ProcessCluster

NOT_WHEN_KEPT: Final = (
    *(f.PowerCut, f.DiskFull, f.DiskFreed, f.DiskCopied, f.DiskRestored, f.ByteFlipped),
    *(f.HsmGone, f.HsmBack, f.Replace, f.LookupSlow),
)
"""These faults mount, exchange, damage or delete a disk or token, or rewrite the settings."""


def refusals(wan: str, *, is_kept: bool) -> dict[str, str]:
    """Return why each fault that this demo cannot take is refused."""
    kept = "it changes the files of a vault that --root keeps; use a demo without --root"
    return impossible(wan) | {tag(kind): kept for kind in NOT_WHEN_KEPT if is_kept}


def chosen(text: str, refused: dict[str, str]) -> frozenset[str]:
    """Return the faults that --faults names."""
    names = frozenset(text.replace(",", " ").split())
    if names == {"all"}:
        return frozenset(KINDS.keys() - refused)
    for name in sorted(names):
        if name not in KINDS:
            choices = ", ".join(KINDS)
            raise Failure(
                f"--faults: there is no fault {name!r}; choose from {choices}", Exit.USAGE
            )
        if name in refused:
            raise Failure(f"--faults {name}: {refused[name]}", Exit.USAGE)
    return names


def driver_for(cluster: ProcessCluster, text: str, *, is_kept: bool) -> ProcessDriver:
    """Return the driver that will own the nodes of this vault."""
    refused = refusals(cluster.profile, is_kept=is_kept)
    driver = ProcessDriver(
        cluster.root,
        wan=cluster.profile,
        kinds=chosen(text, refused),
        whole_nodes=True,
        say=print_message,
    )
    driver.impossible = refused
    return driver
