"""Translates between Python's values and the messages of the core (clients/core/README.md)."""

from __future__ import annotations

import contextlib
import re
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec

from quorumvault import _arguments, errors
from quorumvault._values.record import RecordStatus, was_used
from quorumvault._values.registration import Registered
from quorumvault_engines._engines import CoreCall, CoreError, CoreMemory, core_password_forms
from quorumvault_engines.api import Receipt
from quorumvault_engines.encoding import b64u_decode, b64u_encode

if TYPE_CHECKING:
    from collections.abc import Iterator

Message: TypeAlias = dict[str, Any]
"""A message in its JSON form. It may have a secret in it."""

CACHE_REMEDY: Final = "Ask the vault's operator to keep the nodes out of the cache of their proxy"
UNDO_NEEDS: Final = (
    "An undo needs a token with the scope vault:undo, allow_undo in its issuer's table on every"
    " node, and nodes of 0.11.0 or later"
)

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
_ABOUT_THE_STATE: Final = frozenset({"state", "unfinished", "rollback-detected"})
"""The kinds of error whose message must say where the state is kept.

The core does not know that, so Python adds it.
"""


def encode_binary(value: bytes | None) -> str | None:
    """Encode bytes as base64url, which is their form in the core's messages."""
    return None if value is None else b64u_encode(value)


def decode_binary(text: str | None) -> bytes | None:
    """Decode the base64url text of one of the core's messages to bytes."""
    return None if text is None else b64u_decode(text)


def typed_password(password: str | bytes) -> str | Message:
    """Convert a password to the form that the core takes. No error contains the password."""
    if not isinstance(password, str):
        return {"bytes": b64u_encode(_arguments.binary(password, "the password", "text or bytes"))}
    if re.search("[\ud800-\udfff]", password):
        raise ValueError("the password contains half a character, which UTF-8 can't encode")
    return str.__str__(password)  # the encoder refuses a subclass


def password_forms(password: str | bytes, *, nfd_guess: bool = True) -> tuple[bytes, bytes | None]:
    """Return the bytes of a password, and its second Unicode form if it has one.

    The first form is registered, and tried first. Another client may have registered the second.

    Raises:
        TypeError: it is neither text nor bytes.
        ValueError: it is empty, too long or not Unicode.

    """
    with python_errors():
        return core_password_forms(msgspec.json.encode(typed_password(password)), nfd_guess)


def is_weak_password(password: str | bytes) -> bool:
    """Whether the core would refuse this as a new password; raises as `typed_password` does.

    It starts a registration without a connection. The core checks the password first, so its error
    shows whether the password is weak.
    """
    task = {"operation": {"type": "register", "password": typed_password(password)}}
    call = CoreCall(msgspec.json.encode(task), CoreMemory())
    with python_errors(), contextlib.closing(call):
        error = msgspec.json.decode(call.step(b'{"now_ms": 0}'))["error"]
    return bool(error["kind"] == "weak-password")


def registered_of(found: Message) -> Registered[Any]:
    """Convert the core's outcome of a registration to the result that the app gets."""
    key, doubts = decode_binary(found["backup_key"]), tuple(found["doubts"])
    return Registered(b64u_decode(found["registration_id"]), key, found["confirmed"], doubts)


def status_of(found: Message) -> RecordStatus:
    """Convert the core's outcome of a status call to the result that the app gets."""
    fields: Message = {name: found.get(name) for name in RecordStatus.__dataclass_fields__}
    for name in ("registration_id", "pending", "moved_from", "record_id"):
        fields[name] = decode_binary(fields[name])
    fields["receipt"] = msgspec.convert(found["receipt"], Receipt)
    for name in ("deleted_at", "undo_until") if "deleted" in found else ():
        try:
            fields[name] = msgspec.convert(found["deleted"][name], datetime)
        except msgspec.ValidationError:
            raise errors.Tampered(f"a node gave a malformed {name}") from None
    return RecordStatus(**fields)


def undone_of(found: Message) -> RecordStatus:
    """Return the status after an undo, or raise an error that says why the undo failed.

    A key that stays hidden because the caller gave `since` is no failure.
    """
    status = status_of(found)
    if status.undone is None:
        raise errors.Denied(f"the vault does not let this token undo a deletion. {UNDO_NEEDS}")
    if status.undone or status.deleted_at:
        return status
    if status.registration_id is not None:
        raise errors.Conflict(
            "the account has a newer key, or its key was never deleted; nothing was changed"
        )
    if not was_used(status.era):
        raise errors.NotRegistered("the account has never had a key here; check its name")
    cause = (
        "wrong guesses have destroyed it"
        if status.state == "locked"
        else "the time for an undo has passed, or the deletion was final, as all are until the"
        " vault is finalized"
    )
    raise errors.NotRegistered(f"the key is gone: {cause}. The user must register a key again")


@contextlib.contextmanager
def python_errors(state_name: str | None = None) -> Iterator[None]:
    """Convert the errors that the core raises in this `with` block to the SDK's exceptions."""
    try:
        yield
    except CoreError as error:
        raise error_of(msgspec.json.decode(error.args[0]), state_name) from None


def error_of(found: Message, state_name: str | None = None) -> Exception:
    """The exception for an error of the core."""
    if found["kind"] == "invalid-argument":
        return ValueError(found["message"])
    error = _of_kind(found)
    add_facts(error, found)
    if state_name and (found["kind"] in _ABOUT_THE_STATE or found.get("other_account")):
        errors.extend(error, f"The call has used {state_name}")
    return error


def add_facts(error: errors.VaultError, found: Message) -> None:
    """Copy the fields that all errors share, such as `charged`, from the core's error."""
    error.charged = errors.combined(error.charged, found["charged"])
    error.request_id, error.node = found["request_id"], found["node"]
    error.earlier_guess = found.get("earlier_guess", False)
    if isinstance(error, errors.Denied):
        error.check = found.get("check")


def _of_kind(found: Message) -> errors.VaultError:
    message: str = found["message"]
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
            wait_ms = found["retry_after_ms"]
            return errors.Unavailable(
                message,
                reason=found["reason"],
                charged="no",
                retry_after=wait_ms and wait_ms / 1000,
                obstacle=found.get("obstacle"),
            )
        case "weak-password":
            return errors.WeakPassword(message, reason=found["reason"])
        case "state":
            return errors.StateFileError(message, reason=found["reason"])
        case "tampered" if found.get("other_account"):
            return errors.OtherAccount(message)
        case kind:
            return _PLAIN_ERRORS.get(kind, errors.VaultError)(message)
