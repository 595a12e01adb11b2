"""docs/vectors.json has the vectors of docs/protocol; QUORUMVAULT_WRITE_DOCS=1 writes it.

test_client_page.py compares the same values with the page and the product. The expected passwords
are written out here, not computed.
"""

from __future__ import annotations

import hashlib
import json
import os

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from quorumvault._values.core import password_forms
from quorumvault.backup.key.digits import show_digits
from quorumvault_engines.encoding import enc
from tests.support.docs import pages
from tests.support.sdk import mobile_vector as vector

NFC, NFD = "st\u00e4ple", "sta\u0308ple"

KEPT = {
    "ASCII with capitals and outer spaces": " Correct  Horse ",
    "full-width letter and ligature": "\uff21\ufb01",
    "smart punctuation": "it\u2019s \u2014",
}
ALLOWED = {
    "emoji": "\U0001f511",
    "emoji of Unicode 14": "\U0001fae0",
    "joiner after a virama": "\u0915\u094d\u200d",
    "non-joiner between joining letters": "\u0645\u06cc\u200c\u0631",
    "middle dot between two l": "l\u00b7l",
    "keraia before Greek": "\u0375\u03b1",
    "geresh after Hebrew": "\u05d2\u05f3",
    "Katakana middle dot with Katakana": "\u30a2\u30fb",
    "Arabic digits of one range": "\u0661\u0662",
}
REFUSED = {
    "tab and no-break space": "\t\u00a0",
    "variation selector": "\u2764\ufe0f",
    "joiner between emoji": "\U0001f469\u200d\U0001f4bb",
    "non-joiner after Latin": "\u200c",
    "soft hyphen": "\u00ad",
    "private use": "\uf8ff",
    "line separator": "\u2028",
    "emoji of Unicode 15 with a variation selector": "\U0001fa77\ufe0f",
    "noncharacter": "\ufdd0",
    "lone jamo": "\u1100",
    "tatweel": "\u0640",
    "middle dot": "\u00b7",
    "keraia before Latin": "\u0375a",
    "geresh after Latin": "\u05f3",
    "Katakana middle dot with Latin": "\u30fb",
    "Arabic digits of both ranges": "\u0661\u06f1",
}
NEWER = {"emoji of Unicode 15": "\U0001fa77", "unassigned": "\U00050000"}
PASSWORDS = {
    **{name: (text, text, None) for name, text in KEPT.items()},
    "NFC": (NFC, NFC, NFD),
    "NFD": (NFD, NFC, NFD),
    "spaces": ("a\u00a0b\u3000c\u1680d", "a b c d", "a\u00a0b\u3000c\u1680d"),
    "Angstrom sign": ("\u212b", "\u00c5", "\u212b"),
    "order of accents": ("s\u0307\u0323", "\u1e69", "s\u0307\u0323"),
    "Hangul in NFD": ("\u1112\u1161\u11ab", "\ud55c", "\u1112\u1161\u11ab"),
    **{f"allowed: {name}": (NFD + end, NFC + end, NFD + end) for name, end in ALLOWED.items()},
    **{f"as typed: {name}": (NFD + end, NFD + end, None) for name, end in REFUSED.items()},
    **{f"as typed: {name}": (NFD + end, NFD + end, NFC + end) for name, end in NEWER.items()},
    **{f"NFC and {name}": (NFC + end, NFC + end, NFD + end) for name, end in NEWER.items()},
}
"""The typed text, the prepared one, and the second form."""
NFD_GUESSES = {"NFC"}
"""The second forms that a vault without clients of version 0.1.0 leaves out."""


def passkey_vector() -> dict[str, bytes]:
    """The formulas of docs/protocol/passkey.md, with another library than the client core's."""
    backup_key, output, salt = (bytes(range(first, first + 32)) for first in (0x00, 0x20, 0x40))
    nonce, credential_id = bytes(range(0x60, 0x6C)), bytes(range(0x70, 0x80))
    header = b"\x02" + salt + nonce + len(credential_id).to_bytes(2) + credential_id
    key = HKDF(SHA256(), 32, None, b"quorumvault/v1/passkey").derive(output)
    body = header + AESGCM(key).encrypt(nonce, backup_key, header)
    return {
        "backup_key": backup_key,
        "prf_output": output,
        "salt": salt,
        "nonce": nonce,
        "credential_id": credential_id,
        "key": key,
        "blob": body + hashlib.sha256(body).digest()[:8],
    }


def vectors() -> dict:
    encs = {"wrap-proof": [], "activate": [vector.CLUSTER.bytes, bytes(range(32))]}
    return {
        "values": {name: value.hex() for name, value in vector.values().items()},
        "birth_era": vector.BIRTH_ERA,
        "attempt_era": vector.ATTEMPT_ERA,
        "digits": show_digits(vector.values()["backup_key"]),
        "enc": [
            {
                "label": label,
                "fields": [each.hex() for each in fields],
                "output": enc(label, *fields).hex(),
            }
            for label, fields in encs.items()
        ],
        "calls": [
            {
                "method": call.line.split()[0],
                "path": call.line.split()[1],
                "body": call.body,
                "answer": call.answer,
            }
            for call in vector.exchanges().values()
        ],
        "passwords": [
            {
                "name": name,
                "typed": typed,
                "password": prepared.encode().hex(),
                "second_form": second and second.encode().hex(),
                "is_nfd_guess": name in NFD_GUESSES,
            }
            for name, (typed, prepared, second) in PASSWORDS.items()
        ],
        "passkey": {name: value.hex() for name, value in passkey_vector().items()},
    }


def test_the_file_is_current():
    path, text = pages.ROOT / "docs/vectors.json", json.dumps(vectors(), indent=1) + "\n"
    if os.environ.get("QUORUMVAULT_WRITE_DOCS"):
        path.write_text(text)
    assert path.read_text() == text


@pytest.mark.parametrize("name", PASSWORDS)
def test_the_sdk_prepares_each_password_as_its_vector_says(name):
    typed, prepared, second = PASSWORDS[name]
    assert password_forms(typed) == (prepared.encode(), second and second.encode())
    kept = None if name in NFD_GUESSES else password_forms(typed)[1]
    assert password_forms(typed, nfd_guess=False)[1] == kept
