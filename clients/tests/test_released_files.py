"""The files that release 0.3.0 encrypted, in Python and in the core, still open in both."""

import hashlib
import io
import json
import lzma
from pathlib import Path

import pytest

from quorumvault.file_encryption import decrypt_file
from tests.support.sdk.core_library import invoke

RELEASED = Path(__file__).with_name("released_0_3")
FACTS = json.loads((RELEASED / "files.json").read_text())
KEY = bytes.fromhex(FACTS["key"])


def by_python(sealed, label):
    target = io.BytesIO()
    decrypt_file(KEY, io.BytesIO(sealed), target, label)
    return target.getvalue()


def by_core(sealed, label):
    handle, _ = invoke("decrypt", KEY, associated_data=label)
    return invoke("feed", sealed, **handle)[1] + invoke("finish", **handle)[1]


@pytest.mark.parametrize("decrypt", [by_python, by_core])
@pytest.mark.parametrize("name", FACTS["files"])
def test_a_released_file_opens_whole(name, decrypt):
    fact, sealed = FACTS["files"][name], lzma.decompress((RELEASED / f"{name}.xz").read_bytes())
    assert hashlib.sha256(decrypt(sealed, fact["associated_data"])).hexdigest() == fact["sha256"]
