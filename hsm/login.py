"""Logs in to a token without ever locking its user.

A process tries a PIN once, and never uses the token's final try. A node reads its PIN file at each
login, so it follows a change of the PIN. It also records on disk which version of that file was
refused, so that a supervisor's restarts cost no further tries. The record has nothing of the PIN.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from typing import TYPE_CHECKING, Final

from pkcs11 import exceptions
from pkcs11.constants import TokenFlag

from hsm.errors import PinFinalTry, PinLocked, PinWrong, TokenAmbiguous, TokenMissing
from hsm.module import device_errors
from hsm.settings import Pin
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_pin

if TYPE_CHECKING:
    from collections.abc import Iterator

    import pkcs11

    from hsm.module import Module
    from hsm.settings import HsmSettings, PinSource

_FAILED_TRIES: Final = (
    TokenFlag.USER_PIN_COUNT_LOW | TokenFlag.USER_PIN_FINAL_TRY | TokenFlag.USER_PIN_LOCKED
)
_refused_pins: Final[set[tuple[str, str, bytes]]] = set()
"""(module, label, PIN fingerprint) refused by a token; this process never tries them again."""


def log_in(module: Module, settings: HsmSettings) -> pkcs11.Session:
    """Find the token by its label, and return a read-write session of its user.

    Raises:
        TokenMissing, TokenAmbiguous: not exactly one token has this label.
        PinWrong: refused now or earlier.
        PinFinalTry, PinLocked: the PIN was not tried, or cannot be used.
        HsmAway: another error of the device.

    """
    with _one_at_a_time(settings.pin_source):
        return _log_in(module, settings)


@contextlib.contextmanager
def _one_at_a_time(source: PinSource | None) -> Iterator[None]:
    """Make the workers of a node log in one after the other, by a lock on the record's folder.

    Otherwise each would try a wrong PIN before the first refusal is recorded. Also, SoftHSM 2.6
    rewrites the token's file at each login and unlocks it before flushing it: a process that reads
    it just then would find no token.
    """
    with contextlib.ExitStack() as undo:
        if source is not None and source.records_refusal:
            with contextlib.suppress(OSError):  # then there can be no record either
                folder = os.open(source.refusal_file.parent, os.O_RDONLY | os.O_DIRECTORY)
                undo.callback(os.close, folder)
                fcntl.flock(folder, fcntl.LOCK_EX)
        yield


def _log_in(module: Module, settings: HsmSettings) -> pkcs11.Session:
    label, source = settings.token_label, settings.pin_source
    pin, version = _current_pin(settings)
    attempt = (str(module.path), label, pin.fingerprint())
    if attempt in _refused_pins:
        raise PinWrong(label)
    token = _find_token(module, label)
    if token.flags & TokenFlag.USER_PIN_LOCKED or not token.flags & TokenFlag.USER_PIN_INITIALIZED:
        raise PinLocked(label)
    if token.flags & TokenFlag.USER_PIN_FINAL_TRY:
        raise PinFinalTry(label)
    refusal = f"token {label} ({token.serial.hex()}) refused {version!r}\n".encode()
    if version and _recorded(source) == refusal:
        raise PinWrong(label)
    try:
        with device_errors("logging in"):
            session = _open_session(token, pin)
    except PinWrong:
        _refused_pins.add(attempt)
        _record(source, refusal)
        raise
    _record(source, None)
    return session


def _open_session(token: pkcs11.Token, pin: Pin) -> pkcs11.Session:
    try:
        return token.open(rw=True, user_pin=pin.reveal())
    except (exceptions.PinIncorrect, exceptions.PinInvalid, exceptions.PinLenRange):
        raise PinWrong(token.label) from None
    except (exceptions.PinLocked, exceptions.PinExpired, exceptions.UserPinNotInitialized):
        raise PinLocked(token.label) from None
    except exceptions.UserAlreadyLoggedIn:
        return token.open(rw=True)  # all sessions of a process share one login
    except exceptions.PKCS11Error:
        if token.slot.get_token().flags & ~token.flags & _FAILED_TRIES:
            raise PinWrong(token.label) from None  # whatever it answered, it counted a try
        raise


def _current_pin(settings: HsmSettings) -> tuple[Pin, str]:
    """Return the PIN and the version of its file; the first PIN if that cannot be read again."""
    if settings.pin_source is not None:
        path = settings.pin_source.file
        with contextlib.suppress(OSError, InputError):
            if path.is_file():  # a pipe can be read only once
                status = path.stat()
                version = f"{path.name}, inode {status.st_ino}, modified {status.st_mtime_ns}"
                return Pin(read_pin(path, "hsm.pin_file")), version
    return settings.pin, ""


def _recorded(source: PinSource | None) -> bytes | None:
    try:
        return None if source is None else source.refusal_file.read_bytes()
    except OSError:
        return None


def _record(source: PinSource | None, refusal: bytes | None) -> None:
    if source is None or not source.records_refusal:
        return
    with contextlib.suppress(OSError):  # the result of the login is the one to report
        if refusal is None:
            source.refusal_file.unlink(missing_ok=True)
        else:
            source.refusal_file.write_bytes(refusal)  # losing it in a crash costs one try


def _find_token(module: Module, label: str) -> pkcs11.Token:
    with device_errors("looking for tokens"):
        fresh = module.sessions == 0
        if fresh:
            module.reinitialise()
        found = module.tokens(label)
        if not found and not fresh:
            # SoftHSM reads its token directory only when it is initialised.
            module.reinitialise()
            found = module.tokens(label)
    if not found:
        raise TokenMissing(label, module.path)
    if len(found) > 1:
        raise TokenAmbiguous(label, module.path)
    return found[0]
