"""Converts a backup key to and from 64 digits, and tests a password on the device.

An app can ask for the password now and then, so that the user does not forget it. The test compares
it with a saved hash, and so costs no guess.

No function asks the vault, and each gives the same result as in the other SDKs (sdks.md).
`parse_digits` and the password's functions can take seconds, so give them a thread under asyncio.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault import _arguments
from quorumvault._constants import DEFAULT_TIMEOUT_S
from quorumvault._io import background
from quorumvault._io.runner import Runner
from quorumvault._io.storage import Storage
from quorumvault._io.stored_state import open_state
from quorumvault._tracebacks import hides_secrets
from quorumvault._values import core
from quorumvault.backup.errors import MistypedDigits
from quorumvault.backup.format.keys import key_id_of
from quorumvault.backup.key import digits
from quorumvault_engines._engines import CoreMemory
from quorumvault_engines.encoding import b64u_decode, b64u_encode

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = [
    "MistypedDigits",
    "check_password",
    "confirm_digits",
    "create_password_check",
    "format_digits",
    "key_id",
    "parse_digits",
]

_MAX_TEXT_BYTES = 65_536
"""The same limit as in the core."""


@hides_secrets
def key_id(key: bytes) -> str:
    """Return a name for the 32-byte key that does not reveal it. Store it with the backup."""
    return key_id_of(_arguments.bytes32(key, "key")).hex()


@hides_secrets
def format_digits(key: bytes) -> str:
    """Return the 32-byte key as 64 digits to write down, in four lines of four groups."""
    return digits.show_digits(_arguments.bytes32(key, "key"))


@hides_secrets
def confirm_digits(text: str, key: bytes) -> None:
    """Raise `MistypedDigits` unless the user has typed the digits of this key."""
    digits.check_digits(_typed(text), _arguments.bytes32(key, "key"))


@hides_secrets
def parse_digits(text: str, key_ids: Sequence[str]) -> bytes:
    """Return the key whose digits the user has typed, if its `key_id` is among `key_ids`.

    Raises:
        MistypedDigits: the text is not such a key. Up to two typing errors are located.

    """
    if not (known := _arguments.several(key_ids, "key_ids", _arguments.text)):
        raise ValueError("key_ids is empty; give the key_id that was stored with the backup")
    found = digits.locate(_typed(text), lambda key: key_id_of(key).hex() in known)
    if isinstance(found, MistypedDigits):
        raise found
    return found


@hides_secrets
def create_password_check(password: str | bytes, key: bytes) -> bytes:
    """Return a hash to save, with which `check_password` can test this password on the device.

    Call this after the vault has accepted the password. Without the key, the hash reveals nothing.
    With the key it allows offline guesses.
    """
    return b64u_decode(_run_offline("make-password-check", password, key)["check"])


@hides_secrets
def check_password(password: str | bytes, key: bytes, check: bytes) -> bool:
    """Return whether `check` was made from this password. This costs no guess."""
    encoded = b64u_encode(_arguments.binary(check, "check"))
    return bool(_run_offline("check-password", password, key, check=encoded)["matches"])


def _typed(text: str) -> str:
    if len(_arguments.text(text, "text").encode(errors="replace")) > _MAX_TEXT_BYTES:
        raise ValueError(f"the text has more than {_MAX_TEXT_BYTES} bytes: give only the 64 digits")
    return text


def _run_offline(kind: str, password: str | bytes, key: bytes, **fields: str) -> core.Message:
    operation = {
        "type": kind,
        "password": core.typed_password(password),
        "backup_key": b64u_encode(_arguments.binary(key, "key")),
        **fields,
    }
    runner = Runner({}, Storage(open_state(None)), skips_argon2=False)
    return background.run(runner.run({"operation": operation}, CoreMemory()), DEFAULT_TIMEOUT_S)
