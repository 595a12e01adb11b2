"""Sorts the return values of PKCS#11: the device is busy or unavailable, or refuses permanently."""

from __future__ import annotations

from typing import Final

from hsm.errors import DeviceFull, HsmRefused, HsmUnavailable, ObjectGone

OK: Final = 0x0
GENERAL_ERROR: Final = 0x5
ARGUMENTS_BAD: Final = 0x7
CANT_LOCK: Final = 0xA
ATTRIBUTE_TYPE_INVALID: Final = 0x12
DEVICE_ERROR: Final = 0x30
DEVICE_MEMORY: Final = 0x31
FUNCTION_NOT_SUPPORTED: Final = 0x54
OBJECT_HANDLE_INVALID: Final = 0x82
TOKEN_NOT_PRESENT: Final = 0xE0
TOKEN_NOT_RECOGNIZED: Final = 0xE1
USER_ALREADY_LOGGED_IN: Final = 0x100
BUFFER_TOO_SMALL: Final = 0x150
FUNCTION_REJECTED: Final = 0x200

PIN_MALFORMED: Final = {0xA1: "PIN_INVALID", 0xA2: "PIN_LEN_RANGE"}
PIN_WRONG: Final = {0xA0: "PIN_INCORRECT", **PIN_MALFORMED}
"""The answers of C_Login to a wrong PIN."""
PIN_UNUSABLE: Final = {
    0xA3: "PIN_EXPIRED",
    0xA4: "PIN_LOCKED",
    0x102: "USER_PIN_NOT_INITIALIZED",
    0x103: "USER_TYPE_INVALID",  # from NSS, if its database has no password yet
}
"""The answers of C_Login if no PIN would be accepted."""

BUSY: Final = {0x6: "FUNCTION_FAILED", 0x90: "OPERATION_ACTIVE"}
"""The return codes that mean that the device is busy. PKCS#11 has no code for that, so these are
the ones that AWS CloudHSM uses in its SDKs 5 and 3."""
BUSY_READING: Final = {*BUSY, DEVICE_ERROR}
"""The answers of C_GetAttributeValue from a throttled CloudHSM (AWS's known issue ki-pkcs11-15)."""
BUSY_CREATING: Final = {"Kryoptic Project": {*BUSY, DEVICE_MEMORY}}
"""The codes that mean "busy" when an object is created, for manufacturers that use more than BUSY.
Kryoptic returns DEVICE_MEMORY while another process writes."""
_BAD_PIN: Final = {**PIN_MALFORMED, 0x1B8: "PIN_TOO_WEAK"}
_PERMANENT: Final = {
    ARGUMENTS_BAD: "ARGUMENTS_BAD",
    0x10: "ATTRIBUTE_READ_ONLY",
    0x11: "ATTRIBUTE_SENSITIVE",
    ATTRIBUTE_TYPE_INVALID: "ATTRIBUTE_TYPE_INVALID",
    0x13: "ATTRIBUTE_VALUE_INVALID",
    0x1B: "ACTION_PROHIBITED",
    0x20: "DATA_INVALID",
    0x21: "DATA_LEN_RANGE",
    FUNCTION_NOT_SUPPORTED: "FUNCTION_NOT_SUPPORTED",
    0x62: "KEY_SIZE_RANGE",
    0x63: "KEY_TYPE_INCONSISTENT",
    0x68: "KEY_FUNCTION_NOT_PERMITTED",
    0x70: "MECHANISM_INVALID",
    0x71: "MECHANISM_PARAM_INVALID",
    0xA3: "PIN_EXPIRED",
    0xB5: "SESSION_READ_ONLY",
    0xD0: "TEMPLATE_INCOMPLETE",
    0xD1: "TEMPLATE_INCONSISTENT",
    0xE2: "TOKEN_WRITE_PROTECTED",
    0x121: "RANDOM_NO_RNG",
    FUNCTION_REJECTED: "FUNCTION_REJECTED",
    **_BAD_PIN,
}
_NAMES: Final = {
    GENERAL_ERROR: "GENERAL_ERROR",
    CANT_LOCK: "CANT_LOCK",
    DEVICE_ERROR: "DEVICE_ERROR",
    DEVICE_MEMORY: "DEVICE_MEMORY",
    0x32: "DEVICE_REMOVED",
    OBJECT_HANDLE_INVALID: "OBJECT_HANDLE_INVALID",
    0xB1: "SESSION_COUNT",
    0xB3: "SESSION_HANDLE_INVALID",
    TOKEN_NOT_PRESENT: "TOKEN_NOT_PRESENT",
    0x101: "USER_NOT_LOGGED_IN",
    **PIN_WRONG,
    **PIN_UNUSABLE,
    **BUSY,
    **_PERMANENT,
}
CHECK_POLICY: Final = (
    "check the device's policy and the user's rights against docs/reference/hsm-devices.md"
)
_WITHOUT_FUNCTION: Final = {
    "C_CreateObject": "this device cannot import the keys of a seat; use another one",
    "C_InitToken": "initialise the token with the vendor's tool, and leave out --init-token",
    "C_SetPIN": "change the PIN with the vendor's tool",
}


def describe(function: str, code: int) -> str:
    """Return a text like "C_Sign answered CKR_DEVICE_ERROR"."""
    return f"{function} answered " + (f"CKR_{_NAMES[code]}" if code in _NAMES else f"{code:#x}")


def check(function: str, code: int) -> None:
    """Raise HsmRefused if the same call will always fail, and HsmUnavailable for other errors."""
    if code == OK:
        return
    if code == DEVICE_MEMORY:
        raise DeviceFull(describe(function, code))
    if code == OBJECT_HANDLE_INVALID:
        raise ObjectGone(describe(function, code))
    if code not in _PERMANENT:
        raise HsmUnavailable(describe(function, code))
    step = CHECK_POLICY
    if code in _BAD_PIN:
        step = "choose a PIN that the device allows"
    elif (function, code) == ("C_Login", ARGUMENTS_BAD):
        step = "look up the form of the PIN in the vendor's manual, and correct the PIN file"
    elif code == FUNCTION_NOT_SUPPORTED:
        step = _WITHOUT_FUNCTION.get(function, step)
    raise HsmRefused(describe(function, code), step, code, function)
