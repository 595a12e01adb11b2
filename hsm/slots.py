"""The slots of a PKCS#11 library: the tokens in them, and sessions on those tokens.

Use all of this on the module's thread. Errors of the device become HsmUnavailable or HsmRefused.
"""

from __future__ import annotations

import ctypes
from ctypes import byref, c_ulong
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from pkcs11.constants import TokenFlag

from hsm import return_codes as codes

if TYPE_CHECKING:
    from hsm.module import Module

SECURITY_OFFICER: Final = 0
USER: Final = 1
LABEL_BYTES: Final = 32
SERIAL_BYTES: Final = 16

_ONLY_WITH_TOKEN: Final = ctypes.c_ubyte(1)
_READ_WRITE_SESSION: Final = 0x6
"""CKF_RW_SESSION, and CKF_SERIAL_SESSION, which must always be set."""


class _TokenInfo(ctypes.Structure):
    """The C structure CK_TOKEN_INFO, in which a PKCS#11 library describes a token."""

    _fields_ = (
        ("label", ctypes.c_ubyte * LABEL_BYTES),
        ("manufacturer", ctypes.c_ubyte * 32),
        ("model", ctypes.c_ubyte * 16),
        ("serial", ctypes.c_ubyte * SERIAL_BYTES),
        ("flags", c_ulong),
        ("limits", c_ulong * 10),
        ("versions_and_time", ctypes.c_ubyte * 20),
    )


@dataclass(frozen=True, slots=True)
class Token:
    """What a token says about itself without a login."""

    slot: int
    label: str
    serial: bytes
    flags: int
    """The bits of TokenFlag."""
    manufacturer: str
    model: str

    @property
    def serial_text(self) -> str:
        """The serial number as an operator reads it."""
        return self.serial.decode(errors="replace").strip()

    def has_serial(self, serial: str) -> bool:
        """Whether the token has this serial number, ignoring case and leading zeros.

        Yubico's library adds such zeros to the number that is printed on the device.
        """
        return self.serial_text.lstrip("0").lower() == serial.strip().lstrip("0").lower()


def tokens(module: Module, label: str) -> list[Token]:
    """Return the tokens with this label, as of the module's last initialisation."""
    return [token for token in _present(module) if token.label == label]


def labels(module: Module) -> list[str]:
    """Return the labels of all tokens that have one."""
    return sorted({token.label for token in _present(module)} - {""})


def blank_slot(module: Module) -> int | None:
    """Return the id of a slot with an uninitialised token, or None."""
    blank = (one for one in _present(module) if not one.flags & TokenFlag.TOKEN_INITIALIZED)
    return next((token.slot for token in blank), None)


def token_in(module: Module, slot: int) -> Token | None:
    """Return the token in a slot, or None if it was removed."""
    info = _TokenInfo()
    code = module.run("C_GetTokenInfo", c_ulong(slot), byref(info))
    if code in (codes.TOKEN_NOT_PRESENT, codes.TOKEN_NOT_RECOGNIZED, codes.GENERAL_ERROR):
        return None
    codes.check("C_GetTokenInfo", code)
    label, manufacturer, model = (
        bytes(padded).rstrip(b" \0").decode(errors="replace")
        for padded in (info.label, info.manufacturer, info.model)
    )
    return Token(slot, label, bytes(info.serial).rstrip(b" \0"), info.flags, manufacturer, model)


def mechanisms(module: Module, slot: int) -> frozenset[int]:
    """Return the mechanisms that the token in a slot offers."""
    return frozenset(_numbers(module, "C_GetMechanismList", c_ulong(slot)))


def init_token(module: Module, slot: int, so_pin: str, label: str) -> None:
    """Erase the token in a slot, and give it a label and the PIN of its security officer."""
    padded = label.encode().ljust(LABEL_BYTES)
    code = module.run("C_InitToken", c_ulong(slot), *_with_length(so_pin), padded)
    codes.check("C_InitToken", code)


class Session:
    """A read-write session on the token in a slot."""

    def __init__(self, module: Module, slot: int) -> None:
        handle, flags = c_ulong(), c_ulong(_READ_WRITE_SESSION)
        code = module.run("C_OpenSession", c_ulong(slot), flags, None, None, byref(handle))
        codes.check("C_OpenSession", code)
        self.slot = slot
        self.handle = handle.value
        self._module = module
        self._owns_login = False

    def log_in(self, user: int, pin: str) -> int:
        """Try a PIN once, and return the result of C_Login.

        All sessions of a process share one login, so an existing login counts as a success.
        """
        code = self._run("C_Login", c_ulong(user), *_with_length(pin))
        self._owns_login = code == codes.OK
        return codes.OK if code == codes.USER_ALREADY_LOGGED_IN else code

    def close(self) -> None:
        """Log out and close the session. Errors are ignored, because the device may be gone."""
        if self._owns_login:
            self._run("C_Logout")
        self._run("C_CloseSession")

    def init_pin(self, pin: str) -> None:
        """Set the user's PIN; the security officer must be logged in."""
        codes.check("C_InitPIN", self._run("C_InitPIN", *_with_length(pin)))

    def _run(self, function: str, *arguments: object) -> int:
        return self._module.run(function, c_ulong(self.handle), *arguments)


def set_user_pin(module: Module, slot: int, so_pin: str, pin: str) -> None:
    """Log in as the security officer, and set the user's PIN."""
    session = Session(module, slot)
    try:
        codes.check("C_Login", session.log_in(SECURITY_OFFICER, so_pin))
        session.init_pin(pin)
    finally:
        session.close()


def _present(module: Module) -> list[Token]:
    found = (token_in(module, slot) for slot in _numbers(module, "C_GetSlotList", _ONLY_WITH_TOKEN))
    return [token for token in found if token is not None]


def _numbers(module: Module, function: str, first: object) -> list[int]:
    """Return a list of numbers from a PKCS#11 function: ask for its length, and then fetch it."""
    count = c_ulong()
    codes.check(function, module.run(function, first, None, byref(count)))
    if not count.value:
        return []
    out = (c_ulong * count.value)()
    codes.check(function, module.run(function, first, out, byref(count)))
    return out[: count.value]


def _with_length(pin: str) -> tuple[bytes, c_ulong]:
    encoded = pin.encode()
    return encoded, c_ulong(len(encoded))
