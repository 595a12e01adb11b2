"""Shows the local seat's public signing key, and checks the keys in a connection file.

No key is ever asked of a node over the network, because whoever has the vault's TLS keys could
answer with keys of their own (docs/spec/connection-file.md, The signing keys).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from quorumvault import _pin_names
from quorumvault_admin.doctor.facts import Finding, Level
from quorumvault_admin.doctor.judge import fail, ok, warn
from quorumvault_engines._engines import signed_share_check_keys
from quorumvault_engines.api import Bytes32, decode_binary
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from pathlib import Path

GUIDE: Final = "docs/reference/older-releases.md, Give clients the signing keys"


class _Fields(msgspec.Struct):
    """The fields of a connection file that this check needs.

    No other field is required, so that an app's file is accepted as well as an operator's.
    """

    endpoints: list[Any]
    signing_keys: tuple[Bytes32, ...] | None = None


def of_file(content: object, path: Path) -> tuple[Finding, tuple[str, ...] | None]:
    """Check the signing keys in the parsed JSON of a connection file.

    Return the finding, and the seats' public signing keys in seat order, or None if the file has
    none.
    """
    check = "connection file"
    if isinstance(content, dict) and content.keys() & {"current", "ranges"}:
        return fail(check, f"{path} names two vaults or more", "give the file of one of them"), None
    try:
        keys = msgspec.convert(content, _Fields, dec_hook=decode_binary).signing_keys
        if keys is not None:
            signed_share_check_keys(keys)
    except ValueError as error:
        found = f"{path} is malformed: {printable(str(error))}"
        step = "correct it, because clients refuse it (docs/spec/connection-file.md)"
        return fail(check, found, step), None
    listed = None if keys is None else tuple(map(b64u_encode, keys))
    if isinstance(content, dict) and (misspelt := _pin_names.misspelt(content)):
        step = "; ".join(f"rename {name[:60]!r} to {meant}" for meant, name in misspelt.items())
        return warn(check, f"{path} has a misspelt field, which clients ignore", step), listed
    if keys is None:
        # This is no warning, which would change the exit code for every vault of an older release.
        found = f"{path} has no signing_keys, so its clients rely on TLS alone when they register"
        return Finding(Level.OK, check, found, f"add them ({GUIDE})"), None
    return ok(check, f"{path} has five signing keys"), listed


def of_seat(seat: int, key: str, listed: tuple[str, ...] | None) -> Finding:
    """Report the seat's public signing key, and compare it with a connection file's keys.

    `key` was read from the seat's HSM, and `listed` has the file's keys in seat order.

    The key is the last word of the finding, where scripts look for it.
    """
    check = "signing key"
    if listed is None:
        return ok(check, f"seat {seat} has the public key {key}")
    if listed[seat - 1] == key:
        return ok(check, f"the connection file is correct: seat {seat} has the public key {key}")
    found = f"the connection file is wrong: seat {seat} has the public key {key}"
    if key in listed:
        place = listed.index(key) + 1
        step = f"the file lists this key for seat {place}: order signing_keys by seat, not node id"
    else:
        step = (
            f"the file has {listed[seat - 1]}: if it is this vault's file, correct the key, and"
            " find out where the wrong one came from"
        )
    return fail(check, found, step)
