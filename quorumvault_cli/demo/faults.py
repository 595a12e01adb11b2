"""Decides which faults can be injected into a demo, and prepares its nodes for them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.driver import unsupported
from chaos.faults import Need
from chaos.notation import KINDS
from chaos.process.driver import ProcessDriver
from chaos.process.preparation import unmet_needs
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.output import print_message

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from chaos.local.cluster import ProcessCluster

KEPT: Final = "it changes the files of a vault that --root keeps; use a demo without --root"


def refusals(wan: str, folder: Path, *, is_kept: bool) -> dict[str, str]:
    """Return the faults that a demo in this folder does not support, each with the reason."""
    kept = {Need.DISPOSABLE_FILES: KEPT} if is_kept else {}
    return unsupported(kept | unmet_needs(wan, folder))


def chosen(text: str, refused: Mapping[str, str]) -> frozenset[str]:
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
    """Return the driver that starts and stops the demo's nodes, and injects faults into them.

    `text` is the value of --faults.
    """
    refused = refusals(cluster.profile, cluster.root, is_kept=is_kept)
    driver = ProcessDriver(
        cluster.root,
        wan=cluster.profile,
        kinds=chosen(text, refused),
        whole_nodes=True,
        say=print_message,
    )
    driver.impossible = refused
    driver.take(cluster)
    return driver
