"""Writes the operator's connection file (docs/spec/connection-file.md).

Most fields follow from `cluster.json`. The others exist only in the connection file, so every
rewrite takes them from the file that it replaces.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import msgspec

from quorumvault import _pin_names
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_json

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile


class OwnFields(msgspec.Struct, frozen=True):
    """The fields that `cluster.json` does not have. The defaults are those of an older vault."""

    nfd_guess: bool = True
    signing_keys: Any = None
    """The seats' public signing keys. They are not validated here, so that a mistyped key is
    neither dropped nor stops a command that repairs the vault."""
    misspelt: dict[str, Any] = {}
    """The fields whose names look misspelt. They are kept unchanged, because they may hold the only
    copy of the signing keys."""


def path_in(directory: Path) -> Path:
    """The connection file in the directory of `cluster create`."""
    return directory / "operator" / "connection.json"


def own_fields(directory: Path) -> OwnFields:
    """Read the fields that a rewrite must keep; raises InvalidInputError if they are unreadable."""
    path = path_in(directory)
    if not path.exists():
        return OwnFields()
    try:
        fields = msgspec.convert(read_json(path, "the connection file"), dict[str, Any])
        misspelt = {name: fields[name] for name in _pin_names.misspelt(fields).values()}
        return msgspec.convert(fields | {"misspelt": misspelt}, OwnFields)
    except InputError as error:
        problem = str(error)
    except msgspec.ValidationError as error:
        problem = f"the connection file {path} is malformed ({error})"
    raise InvalidInputError(
        f"{problem}. It was not rewritten, because that would lose its signing_keys: correct it,"
        " or put an intact copy back, and run the command again"
    )


def warn_if_missing(directory: Path, warn: Callable[[str], None]) -> None:
    """Warn if the directory has no connection file.

    The new file is then made from `cluster.json` alone, so it lacks the signing keys that protect
    clients.
    """
    path = path_in(directory)
    if not path.exists():
        warn(
            f"{path} is missing, so the new connection file has no signing_keys, and its clients"
            " rely on TLS alone when they register. Before you give it to anybody, take"
            " signing_keys and nfd_guess from another copy, or get the keys from the five sites"
            " (docs/reference/older-releases.md, Give clients the signing keys)"
        )


def write(directory: Path, cluster: ClusterFile, own: OwnFields) -> None:
    """Replace the directory's connection file atomically."""
    text = json.dumps(content(cluster, own), indent=2) + "\n"
    replace_file(path_in(directory), text.encode(), mode=None)


def content(cluster: ClusterFile, own: OwnFields) -> dict[str, Any]:
    """The content of a connection file; unknown values are null."""
    nodes = cluster.nodes
    return {
        "cluster_id": str(cluster.cluster_id),
        "name": cluster.name,
        "endpoints": [
            {
                "node": entry.id,
                "seat": entry.seat,
                "dc": entry.dc,
                "url": f"https://{entry.client}",
                "ops_url": f"http://{entry.ops}",
            }
            for entry in nodes
        ],
        "ca_file": "../ca.pem",
        "opaque_public_key": cluster.opaque_public_key,
        "signing_keys": own.signing_keys,
        **own.misspelt,
        "tenant": None,
        "nfd_guess": own.nfd_guess,
        "nodes": [
            {
                "id": entry.id,
                "dc": entry.dc,
                "pid": None,
                "data_dir": None,
                "token_dir": None,
                "restart": None,
            }
            for entry in nodes
        ],
        "admin": {
            "urls": [f"https://{entry.admin}" for entry in nodes],
            "cert_file": "cert.pem",
            "key_file": "key.pem",
        },
    }
