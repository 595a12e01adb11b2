"""Logs in to a token without ever locking its user.

A process tries a PIN once, and never uses the token's final try. A node reads its PIN file at each
login, so it follows a change of the PIN. It also records on disk which PINs were refused, so that
restarts cost no further tries, even if each one gets a new copy of the PIN file.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
from typing import TYPE_CHECKING, Final

from pkcs11.constants import TokenFlag

from hsm import return_codes as codes
from hsm import slots, softhsm_header, yubihsm
from hsm.errors import (
    NAME_THE_MODULE,
    HsmError,
    HsmRefused,
    PinFinalTry,
    PinLocked,
    PinWrong,
    TokenAmbiguous,
    TokenMissing,
)
from hsm.settings import Pin
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_pin

if TYPE_CHECKING:
    from collections.abc import Iterator

    from hsm.module import Module
    from hsm.settings import HsmSettings, PinSource

_FAILED_TRIES: Final = (
    TokenFlag.USER_PIN_COUNT_LOW | TokenFlag.USER_PIN_FINAL_TRY | TokenFlag.USER_PIN_LOCKED
)
_refused_pins: Final[set[tuple[str, str, str, bytes]]] = set()
"""(module, label, serial, PIN fingerprint) of each refused login. This process never repeats
one."""


def log_in(module: Module, settings: HsmSettings) -> tuple[slots.Token, slots.Session]:
    """Find the token, and return it with a read-write session of its user.

    Raises:
        TokenMissing, TokenAmbiguous: not exactly one token has this label and serial number.
        PinWrong: refused now or earlier.
        PinFinalTry, PinLocked: the PIN was not tried, or cannot be used.
        HsmUnavailable: another error of the device.

    """
    with _one_at_a_time(module, settings):
        return _log_in(module, settings)


@contextlib.contextmanager
def _one_at_a_time(module: Module, settings: HsmSettings) -> Iterator[None]:
    """Make the workers of a node log in one after the other.

    Otherwise each would try a wrong PIN before the first refusal is recorded. With SoftHSM, the
    locks of `softhsm_header` already ensure that. With another module, the workers lock the folder
    in which refusals are recorded.
    """
    source = settings.pin_source
    with contextlib.ExitStack() as undo:
        is_locked = undo.enter_context(softhsm_header.locked(module, settings.token_label))
        if not is_locked and source is not None and source.records_refusal:
            with contextlib.suppress(OSError):  # then there can be no record either
                folder = os.open(source.refusal_file.parent, os.O_RDONLY | os.O_DIRECTORY)
                undo.callback(os.close, folder)
                fcntl.flock(folder, fcntl.LOCK_EX)
        yield


def _log_in(module: Module, settings: HsmSettings) -> tuple[slots.Token, slots.Session]:
    label, source, pin = settings.token_label, settings.pin_source, _current_pin(settings)
    attempt = (str(module.path), label, settings.token_serial, pin.fingerprint())
    token = _find_token(module, label, settings.token_serial)
    if attempt in _refused_pins:
        raise _pin_wrong(token, pin)
    # A PIN that is not set is left to C_Login: some devices never set the flag for it.
    if token.flags & TokenFlag.USER_PIN_LOCKED:
        raise PinLocked(label)
    if token.flags & TokenFlag.USER_PIN_FINAL_TRY:
        raise PinFinalTry(label)
    recorded = _recorded(source)
    if recorded and _refusal(token, pin) in recorded:
        raise _pin_wrong(token, pin)
    session = slots.Session(module, token.slot)
    try:
        with softhsm_header.protected(module, label):
            _try_pin(module, token, session, pin)
    except HsmError as error:
        if isinstance(error, PinWrong):
            _refused_pins.add(attempt)
            _record(source, recorded + _refusal(token, pin))
        session.close()
        raise
    _record(source, None)
    return token, session


def _try_pin(module: Module, token: slots.Token, session: slots.Session, pin: Pin) -> None:
    code = session.log_in(slots.USER, pin.reveal())
    if code == codes.OK:
        return
    if code in codes.PIN_UNUSABLE:
        raise PinLocked(token.label)
    if code in codes.PIN_MALFORMED:
        raise PinWrong(token.label, "look up the allowed length and characters of a PIN")
    is_yubihsm = token.model == yubihsm.MODEL
    if code in codes.PIN_WRONG or (is_yubihsm and code == codes.ARGUMENTS_BAD):
        raise _pin_wrong(token, pin)
    if is_yubihsm and code == codes.OBJECT_HANDLE_INVALID:
        # This uses up no try. A node keeps asking, because a key gets new rights by being replaced.
        raise HsmRefused(codes.describe("C_Login", code), yubihsm.UNKNOWN_KEY, code, "C_Login")
    now = slots.token_in(module, token.slot)
    if now is not None and now.flags & ~token.flags & _FAILED_TRIES:
        raise PinWrong(token.label)  # whatever it answered, it counted a try
    codes.check("C_Login", code)


def _pin_wrong(token: slots.Token, pin: Pin) -> PinWrong:
    if token.model == yubihsm.MODEL and not yubihsm.PIN.fullmatch(pin.reveal().encode()):
        return PinWrong(token.label, yubihsm.PIN_FORM)
    return PinWrong(token.label)


def _current_pin(settings: HsmSettings) -> Pin:
    """Read the PIN file again. If it cannot be read, return the PIN that `settings` has."""
    if settings.pin_source is not None:
        path = settings.pin_source.file
        with contextlib.suppress(OSError, InputError):
            if path.is_file():  # a pipe can be read only once
                return Pin(read_pin(path, "hsm.pin_file"))
    return settings.pin


def _refusal(token: slots.Token, pin: Pin) -> bytes:
    """Return the line which records that this token refused this PIN.

    A wrong PIN may be one typo away from the right one, so the record must not identify it. It has
    only two bytes of a slow hash, which one PIN in 65,536 shares. That is enough to tell a
    corrected PIN from the refused one.
    """
    name = f"token {token.label} ({token.serial.hex()})"
    tag = hashlib.scrypt(pin.reveal().encode(), salt=name.encode(), n=1 << 14, r=8, p=1, dklen=2)
    return f"{name} refused a PIN with the tag {tag.hex()}\n".encode()


def _recorded(source: PinSource | None) -> bytes:
    """Return a line for each PIN that was refused since the last login."""
    try:
        return b"" if source is None else source.refusal_file.read_bytes()
    except OSError:
        return b""


def _record(source: PinSource | None, refusals: bytes | None) -> None:
    if source is None or not source.records_refusal:
        return
    with contextlib.suppress(OSError):  # the result of the login is the one to report
        if refusals is None:
            source.refusal_file.unlink(missing_ok=True)
        else:
            replace_file(source.refusal_file, refusals, mode=None)


def _find_token(module: Module, label: str, serial: str) -> slots.Token:
    def search() -> list[slots.Token]:
        return [one for one in slots.tokens(module, label) if not serial or one.has_serial(serial)]

    fresh = module.sessions == 0
    if fresh:
        module.reinitialise()
    found = search()
    if not found and not fresh:
        # SoftHSM reads its token directory only when it is initialised.
        module.reinitialise()
        found = search()
    if len(found) > 1:
        raise TokenAmbiguous(label, module.path, [one.serial_text for one in found])
    if found:
        return found[0]
    if others := [one.serial_text for one in slots.tokens(module, label)]:
        raise TokenMissing(label, module.path, others, serial=serial)
    raise token_missing(module, label)


def token_missing(module: Module, label: str) -> TokenMissing:
    """Return the error for a module that shows no token with this label."""
    step = ""
    if module.borrowed_from:
        step = f"this library is no PKCS#11 module, but only links {module.borrowed_from}; "
        step += NAME_THE_MODULE
    return TokenMissing(label, module.path, slots.labels(module), step=step)
