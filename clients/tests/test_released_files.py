"""The files that earlier releases encrypted, in Python and in the core, still open in both."""

import hashlib
import io
import json
import lzma
from pathlib import Path

import pytest

from quorumvault.file_encryption import decrypt_file
from tests.support.releases import folder_name, since
from tests.support.sdk.core_library import invoke


def by_python(key, sealed, label):
    target = io.BytesIO()
    decrypt_file(key, io.BytesIO(sealed), target, label)
    return target.getvalue()


def by_core(key, sealed, label):
    handle, _ = invoke("decrypt", key, associated_data=label)
    return invoke("feed", sealed, **handle)[1] + invoke("finish", **handle)[1]


@pytest.mark.parametrize("decrypt", [by_python, by_core])
@pytest.mark.parametrize("release", since("0.3.0"))
def test_the_files_of_a_release_open_whole(release, decrypt):
    folder = Path(__file__).with_name(folder_name(release))
    facts = json.loads((folder / "files.json").read_text())
    assert len(facts["files"]) == 5
    for name, fact in facts["files"].items():
        sealed = lzma.decompress((folder / f"{name}.xz").read_bytes())
        opened = decrypt(bytes.fromhex(facts["key"]), sealed, fact["associated_data"])
        assert hashlib.sha256(opened).hexdigest() == fact["sha256"], name
