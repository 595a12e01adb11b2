"""Chooses the type, generation mechanism and attributes of the secret keys in an HSM.

PKCS#11 tells which mechanisms an HSM supports, but not which key types or attributes it accepts. So
the supported mechanisms decide which key type is tried first. For each type, sets of attributes
(*templates*) are tried until the HSM accepts one, beginning with the strictest. Every template
forbids reading the key out of the HSM (rule I11 in docs/spec/rules.md).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from pkcs11.constants import Attribute, ObjectClass
from pkcs11.mechanisms import KeyType, Mechanism

from hsm.errors import HsmRefused
from hsm.key_names import KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from hsm.calls import Template
    from hsm.settings import KeyTypeName

_T = TypeVar("_T")
_R = TypeVar("_R")

CKM_SHA512_KEY_GEN: Final = 0x4007
"""Since PKCS#11 3.0."""
CKM_NC_SHA512_HMAC_KEY_GEN: Final = 0xDE436999
"""The vendor mechanism with which Entrust nShield generates an HMAC key. That HSM computes no HMAC
with a generic secret."""
GENERATORS: Final[dict[KeyType, tuple[int, ...]]] = {
    KeyType.GENERIC_SECRET: (Mechanism.GENERIC_SECRET_KEY_GEN,),
    KeyType.SHA512_HMAC: (
        CKM_NC_SHA512_HMAC_KEY_GEN,
        CKM_SHA512_KEY_GEN,
        Mechanism.GENERIC_SECRET_KEY_GEN,
    ),
}
"""The mechanisms that generate each type, the preferred one first."""

CIPHER_USES: Final = (Attribute.ENCRYPT, Attribute.DECRYPT, Attribute.WRAP, Attribute.UNWRAP)
"""The attributes that let a key encrypt or wrap. AWS CloudHSM refuses them for an HMAC key, even if
they are false."""
PROTECTED: Final[Template] = {
    Attribute.CLASS: ObjectClass.SECRET_KEY,
    Attribute.PRIVATE: True,
    Attribute.SENSITIVE: True,
    Attribute.EXTRACTABLE: False,
    Attribute.SIGN: True,
    Attribute.VERIFY: False,
    Attribute.DERIVE: False,
}
"""The attributes that protect a secret key. Every variant of a key's template includes them."""
LOCKS: Final[tuple[Template, ...]] = (
    {Attribute.MODIFIABLE: False, Attribute.COPYABLE: False},
    {Attribute.MODIFIABLE: False},  # CKA_COPYABLE is unknown before PKCS#11 2.30
    {},
)
"""Variants of the attributes that forbid changing or copying a key, the strictest first. Without
them, whoever has the PIN could allow a key or its copy to derive other keys, and some mechanisms
for deriving reveal the key."""


def key_types(setting: KeyTypeName, mechanisms: Collection[int]) -> list[KeyType]:
    """Return the key types to try, in order."""
    generic, hmac = KeyType.GENERIC_SECRET, KeyType.SHA512_HMAC
    if setting != "auto":
        return [generic if setting == "generic-secret" else hmac]
    has_generic = Mechanism.GENERIC_SECRET_KEY_GEN in mechanisms
    if has_generic and CKM_NC_SHA512_HMAC_KEY_GEN not in mechanisms:
        return [generic, hmac]
    return [hmac, generic]


def for_import(types: Iterable[KeyType]) -> Iterator[Template]:
    """Yield the templates of a key, for each type the strictest first."""
    for key_type in types:
        template = {**PROTECTED, Attribute.KEY_TYPE: key_type}
        yield template | dict.fromkeys(CIPHER_USES, False)
        yield template


def for_generation(key_type: KeyType) -> Iterator[Template]:
    """Yield the templates for generating a key: those of `for_import`, with the key's length."""
    for template in for_import([key_type]):
        yield {**template, Attribute.VALUE_LEN: KEY_BYTES}
        if key_type == KeyType.SHA512_HMAC:
            yield template  # YubiHSM 2 takes the length from the type, and refuses the attribute


def locked(templates: Iterable[Template]) -> Iterator[Template]:
    """Yield each template with each variant of LOCKS, which forbid changing or copying the key."""
    return ({**template, **lock} for template in templates for lock in LOCKS)


def first_accepted(choices: Iterable[_T], attempt: Callable[[_T], _R]) -> _R:
    """Return the first result that the device does not refuse; else raise its last refusal."""
    *earlier, last = choices
    for choice in earlier:
        try:
            return attempt(choice)
        except HsmRefused:
            continue
    return attempt(last)
