"""What PKCS#11 does not tell about a YubiHSM 2: its PINs, its rights and its hidden objects.

The sources are Yubico's command reference, and `pkcs11/yubihsm_pkcs11.c` of yubihsm-shell.
"""

from __future__ import annotations

import re
from typing import Final

MODEL: Final = "YubiHSM"
"""The model name of a YubiHSM in CK_TOKEN_INFO. Its token label is the same text, and cannot be
changed."""
PIN: Final = re.compile(rb"@?[0-9A-Fa-f]{4}.{8,64}", re.DOTALL)
PIN_FORM: Final = (
    "a YubiHSM's PIN is the id of an authentication key as four hexadecimal digits, followed by "
    "that key's password of 8 to 64 bytes"
)
UNKNOWN_KEY: Final = (
    "the PIN begins with the id of an authentication key that this YubiHSM does not have; correct "
    "these four hexadecimal digits in the PIN file, or create that key"
)
HIDDEN_OBJECTS: Final = (
    "on a YubiHSM, also use yubihsm-shell to delete each opaque object 'Meta object for 0x…' whose "
    "last four digits are the id of no other object"
)
KEY_RIGHTS: Final = {
    "C_GenerateRandom": "get-pseudo-random",
    "C_CreateObject": "put-mac-key, with sign-hmac delegated",
    "C_GenerateKey": "generate-hmac-key",
    "C_Sign": "sign-hmac",
    "C_DestroyObject": "delete-hmac-key",
}
"""The capability that each call needs for a key."""
STAMP_RIGHTS: Final = {
    "C_CreateObject": "put-opaque",
    "C_GetAttributeValue": f"get-opaque; {HIDDEN_OBJECTS}",  # The library cannot find them then.
    "C_DestroyObject": "delete-opaque",
}
"""The additional capability that each call needs for the key that holds a stamp. The library keeps
that key's id in an opaque object."""
