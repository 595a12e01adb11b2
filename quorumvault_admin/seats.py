"""Reads a seat's key package, describes the keys on its HSM token, and maps the HSM's errors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from hsm import errors
from hsm.probe import Seat
from hsm.provisioning import check_package
from quorumvault_admin.errors import (
    AdminError,
    ConflictError,
    DeniedError,
    InvalidInputError,
    translating,
)
from quorumvault_engines.inputs.files import read_bytes

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile

HSM_ERRORS: Final[Mapping[type[Exception], type[AdminError]]] = {
    errors.HsmError: AdminError,
    errors.PinWrong: DeniedError,
    errors.PinLocked: DeniedError,
    errors.PinFinalTry: DeniedError,
    errors.WordsWrong: DeniedError,
    errors.ModuleMissing: InvalidInputError,
    errors.TokenMissing: InvalidInputError,
    errors.PackageBroken: InvalidInputError,
    errors.KeyMismatch: InvalidInputError,
    errors.AlreadyProvisioned: ConflictError,
    errors.TokenExists: ConflictError,
}
"""Pass this to `translating` around code that uses a token, a package or custodians' words."""


def seat_of(cluster: ClusterFile, node: int) -> Seat:
    """Describe the keys that the token of this node must have."""
    checks = {name: bytes.fromhex(value) for name, value in cluster.check_values.items()}
    with translating({ValueError: InvalidInputError}):
        return Seat(cluster.node(node).seat, len(cluster.nodes), cluster.threshold, checks)


def read_package(path: Path, cluster: ClusterFile, seat: Seat) -> bytes:
    """Read a seat package, and check that it belongs to this cluster and seat."""
    package = read_bytes(path, "--package")
    with translating(HSM_ERRORS):
        check_package(package, cluster.cluster_id, seat)
    return package
