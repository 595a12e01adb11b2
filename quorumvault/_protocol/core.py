"""Translates between Python's values and the messages of the core (clients/core/README.md)."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec

from quorumvault import _arguments, errors
from quorumvault._protocol.record import RecordStatus
from quorumvault._protocol.registration import Registered
from quorumvault_engines._engines import CoreError, core_password_forms
from quorumvault_engines.api import Receipt
from quorumvault_engines.encoding import b64u_decode, b64u_encode

if TYPE_CHECKING:
    from collections.abc import Iterator

Message: TypeAlias = dict[str, Any]
"""A message in its JSON form. It may have a secret in it."""

CACHE_REMEDY: Final = "Ask the vault's operator to keep the nodes out of the cache of their proxy"

_PLAIN_ERRORS: Final[dict[str, type[errors.VaultError]]] = {
    "exhausted": errors.Exhausted,
    "locked": errors.Locked,
    "not-registered": errors.NotRegistered,
    "superseded": errors.Superseded,
    "conflict": errors.Conflict,
    "unfinished": errors.Unfinished,
    "last-guesses": errors.LastGuesses,
    "denied": errors.Denied,
    "sign-in-required": errors.SignInRequired,
    "refused": errors.Refused,
    "rollback-detected": errors.RollbackDetected,
    "tampered": errors.Tampered,
    "device": errors.DeviceError,
}
_WORDS: Final = {
    r"(?<!does not help, )update the app": "update quorumvault",
    r"If the device is online, keep the nodes out of .*? the proxy": CACHE_REMEDY,
    r"check the connection file": "check the endpoint list",
    r"than the connection; use one state": "than the given one; use one state file",
    r"with the same password and state it": "with the same password and state file it",
    r"check the URL's path": "leave out the URL's path",
}
"""Where the core speaks of an app on a phone or in a browser, and what Python says there."""


def encode_binary(value: bytes | None) -> str | None:
    """The form of bytes in a message."""
    return None if value is None else b64u_encode(value)


def decode_binary(text: str | None) -> bytes | None:
    """The reverse of `encode_binary`."""
    return None if text is None else b64u_decode(text)


def typed_password(password: str | bytes) -> str | Message:
    """The form of a password in a task. No error contains the password."""
    if not isinstance(password, str):
        return {"bytes": b64u_encode(_arguments.binary(password, "the password", "text or bytes"))}
    if re.search("[\ud800-\udfff]", password):
        raise ValueError("the password contains half a character, which UTF-8 can't encode")
    return str.__str__(password)  # the encoder refuses a subclass


def password_forms(password: str | bytes, *, nfd_guess: bool = True) -> tuple[bytes, bytes | None]:
    """The bytes to register and to try first, and those that another client may have registered.

    Raises:
        TypeError: it is neither text nor bytes.
        ValueError: it is empty, too long or not Unicode.

    """
    with python_errors():
        return core_password_forms(msgspec.json.encode(typed_password(password)), nfd_guess)


def registered_of(found: Message) -> Registered[Any]:
    """The result for the outcome `registered`."""
    key, doubts = decode_binary(found["backup_key"]), tuple(found["doubts"])
    return Registered(b64u_decode(found["registration_id"]), key, found["confirmed"], doubts)


def status_of(found: Message) -> RecordStatus:
    """The result for the outcome `status`."""
    fields: Message = {name: found.get(name) for name in RecordStatus.__dataclass_fields__}
    for name in ("registration_id", "pending", "moved_from", "record_id"):
        fields[name] = decode_binary(fields[name])
    fields["receipt"] = msgspec.convert(found["receipt"], Receipt)
    return RecordStatus(**fields)


@contextlib.contextmanager
def python_errors(state_name: str = "the state") -> Iterator[None]:
    """Give the errors of the core's functions in this block the SDK's types."""
    try:
        yield
    except CoreError as error:
        raise error_of(msgspec.json.decode(error.args[0]), state_name) from None


def error_of(found: Message, state_name: str = "the state") -> Exception:
    """The exception for an error of the core."""
    message: str = found["message"]
    if found["kind"] == "invalid-argument":
        return ValueError(message.replace("allowWeakPassword", "allow_weak_password=True"))
    for theirs, ours in _WORDS.items():
        message = re.sub(theirs, ours, message)
    message = re.sub(r"\bthe state\b(?! can be)", lambda _: state_name, message, count=1)
    error = _of_kind(found, message)
    add_facts(error, found)
    return error


def add_facts(error: errors.VaultError, found: Message) -> None:
    """Copy the fields that every error of a call has."""
    error.charged = errors.combined(error.charged, found["charged"])
    error.request_id, error.node = found["request_id"], found["node"]
    error.earlier_guess = found.get("earlier_guess", False)


def _of_kind(found: Message, message: str) -> errors.VaultError:
    match found["kind"]:
        case "wrong-password":
            wrong = errors.WrongPassword(
                found["remaining"], verified=found["verified"], counted=found["counted"]
            )
            wrong.args = (message,)
            return wrong
        case "already-registered":
            return errors.AlreadyRegistered(b64u_decode(found["registration_id"]))
        case "unavailable":
            reason, wait_ms = found["reason"], found["retry_after_ms"]
            return errors.Unavailable(
                re.sub(r"^((at the previous vault: )?the vault [^.]+)", rf"\1 ({reason})", message),
                reason=reason,
                charged="no",
                retry_after=wait_ms and wait_ms / 1000,
                obstacle=found.get("obstacle"),
            )
        case "state":
            return errors.StateFileError(message, reason=found["reason"])
        case "tampered" if found.get("other_account"):
            return errors.OtherAccount(message)
        case kind:
            return _PLAIN_ERRORS.get(kind, errors.VaultError)(message)
