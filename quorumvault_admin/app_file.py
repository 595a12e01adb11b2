"""Makes the connection file that an app ships (docs/spec/connection-file.md#the-file-for-an-app).

It is one file that names no other. Fields are chosen by name and certificates are encoded anew, so
that nothing secret in the operator's files can reach it.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import msgspec

from quorumvault.connection import MAX_CONNECTION_BYTES, Located, VaultMap, Vaults, authority_of
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.encoding import b64u_encode

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path


def content(
    path: Path, *, urls: Sequence[str] = (), allow_missing_pins: bool = False
) -> dict[str, Any]:
    """Return the content of an app's connection file, made from any kind of connection file.

    Args:
        path: the connection file.
        urls: take the place of the nodes' URLs, in seat order.
        allow_missing_pins: accept a vault whose file lacks its public key or its signing keys.

    Raises:
        ConnectionFileError: a file cannot be used.
        InvalidInputError: a pin is missing, or the URLs do not fit.

    """
    ranges = VaultMap(path).ranges()
    if not allow_missing_pins:
        for vaults in ranges.values():
            _check_pins(vaults)
    if len(ranges) == 1 and ranges[0].previous is None:
        return _with_urls(_vault(ranges[0].current), urls)
    if urls:
        raise InvalidInputError(
            f"{path} names two vaults or more, so it is unclear whose URLs these are; write an"
            " app's file for each vault first, and name those files in it"
        )
    if len(ranges) == 1:
        return _vaults(ranges[0])
    return {"ranges": [{"start": f"{start:04x}"} | _vaults(each) for start, each in ranges.items()]}


def encode(file: dict[str, Any]) -> bytes:
    """Encode an app's connection file; raises InvalidInputError if it is too large for clients."""
    data = f"{json.dumps(file, indent=2)}\n".encode()
    if len(data) > MAX_CONNECTION_BYTES:
        raise InvalidInputError(
            f"the app's file would have {len(data)} bytes, and clients read at most"
            f" {MAX_CONNECTION_BYTES}; join neighboring ranges"
        )
    return data


def _check_pins(vaults: Vaults) -> None:
    for each in vaults:
        if isinstance(each, Located) and each.connection.opaque_public_key is None:
            raise _missing_pin(each, "opaque_public_key", "copy it from cluster.json")
    # Only a registration uses the signing keys, and clients register only at the current vault.
    if vaults.current.connection.signing_keys is None:
        remedy = "get them from the five sites (docs/reference/older-releases.md)"
        raise _missing_pin(vaults.current, "signing_keys", remedy)


def _missing_pin(file: Located, field: str, remedy: str) -> InvalidInputError:
    return InvalidInputError(
        f"the connection file {file.path} has no {field}, so apps would rely on TLS alone;"
        f" {remedy}, or accept that with --allow-missing-pins"
    )


def _vaults(vaults: Vaults) -> dict[str, Any]:
    current, previous = vaults
    fields: dict[str, Any] = {"current": _vault(current)}
    if isinstance(previous, Located):
        fields["previous"] = _vault(previous)
    elif previous is not None:
        fields["retired"] = str(previous.cluster_id)
    return fields


def _vault(file: Located) -> dict[str, Any]:
    arguments = file.arguments()
    fields = {
        "name": file.connection.name,
        **file.connection.settings(),
        "endpoints": [
            {
                "node": each.node,
                "seat": each.seat,
                "dc": each.dc,
                "url": each.url,
            }
            for each in arguments["endpoints"]
        ],
        "ca_pem": authority_of(arguments),
    }
    return dict(msgspec.to_builtins(fields, enc_hook=b64u_encode))


def _with_urls(vault: dict[str, Any], urls: Sequence[str]) -> dict[str, Any]:
    if not urls:
        return vault
    endpoints = sorted(vault["endpoints"], key=lambda each: each["seat"])
    if not len(urls) == len({url.lower() for url in urls}) == len(endpoints):
        raise InvalidInputError(
            f"the vault has {len(endpoints)} nodes; give each its own URL, in seat order"
        )
    return vault | {
        "endpoints": [each | {"url": url} for each, url in zip(endpoints, urls, strict=True)]
    }
