"""Turns the errors that `cluster` and `node` raise for a bad file into an error of this library."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from cluster.membership.cluster_file import ClusterFileError
from cluster.transport.certificates import CertificateError
from node.config.files import ConfigError
from quorumvault.admin.errors import InvalidInputError

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def as_invalid_input() -> Iterator[None]:
    """Raise InvalidInputError for a bad cluster.json, node.toml or certificate."""
    try:
        yield
    except (ClusterFileError, CertificateError, ConfigError) as error:
        raise InvalidInputError(str(error)) from error
