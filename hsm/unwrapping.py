"""Imports a key into a device that takes no secret key by C_CreateObject, like Thales Luna.

The device generates a session key, encrypts the value with it, and unwraps the result. The session
key cannot decrypt, never leaves the device, and is destroyed at once (keeps I11).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from pkcs11.constants import Attribute
from pkcs11.mechanisms import KeyType, Mechanism

from hsm.calls import encode
from hsm.errors import followed_by
from hsm.key_names import LABEL_PREFIX
from hsm.key_templates import PROTECTED, first_accepted

if TYPE_CHECKING:
    from hsm.calls import Calls, Handle, Template

CKM_AES_KW: Final = 0x80000170
"""The vendor's number for AES key wrap (RFC 3394) on a Luna HSM."""
MECHANISMS: Final[dict[int, bytes]] = {
    CKM_AES_KW: b"\xa6" * 8,
    Mechanism.AES_KEY_WRAP: b"",
    Mechanism.AES_CBC_PAD: bytes(16),
}
"""The mechanisms for unwrapping a key, each with its IV, the preferred one first. An IV may be
fixed, because each wrapping key is used once."""
_SESSION_KEY: Final[Template] = {
    **PROTECTED,
    Attribute.KEY_TYPE: KeyType.AES,
    Attribute.VALUE_LEN: 32,
    Attribute.TOKEN: False,
    Attribute.LABEL: LABEL_PREFIX + "import",
    Attribute.SIGN: False,
    Attribute.ENCRYPT: True,
    Attribute.DECRYPT: False,
    Attribute.WRAP: False,
    Attribute.UNWRAP: True,
}


def create(calls: Calls, mechanisms: list[int], template: Template) -> Handle:
    """Import a secret key by unwrapping it, with the first of `mechanisms` that works."""
    attributes = dict(template)
    value = encode(attributes.pop(Attribute.VALUE))
    # SoftHSM refuses the length, and Luna needs it. The last refusal is the one that is reported.
    templates = [attributes, {**attributes, Attribute.VALUE_LEN: len(value)}]
    key = calls.generate(Mechanism.AES_KEY_GEN, _SESSION_KEY)

    def unwrap(mechanism: int) -> Handle:
        iv = MECHANISMS[mechanism]
        wrapped = calls.encrypt(mechanism, iv, key, value)
        return first_accepted(templates, lambda one: calls.unwrap(mechanism, iv, key, wrapped, one))

    with followed_by(lambda: calls.destroy(key)):
        return first_accepted(mechanisms, unwrap)
