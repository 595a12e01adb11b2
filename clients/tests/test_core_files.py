"""The core, the Python SDK and Tink open one another's files."""

import io
import random

import pytest

from quorumvault.file_encryption import decrypt_file, encrypt_file
from quorumvault_engines.stream import FIRST_PLAIN_BYTES, SEGMENT_BYTES
from tests.backup.format.test_stream import KEY, SIZES, of_tink
from tests.support.backup.second_writer import seal_stream
from tests.support.sdk.core_library import CoreError, invoke

LABEL = "Zoë's chats"


def by_core(op, content, piece=300_000, key=KEY, label=LABEL):
    handle, _ = invoke(op, key, associated_data=label)
    pieces = [content[at : at + piece] for at in range(0, len(content), piece)]
    output = [invoke("feed", each, **handle)[1] for each in pieces]
    return b"".join([*output, invoke("finish", **handle)[1]])


def by_python(function, content):
    target = io.BytesIO()
    function(KEY, io.BytesIO(content), target, LABEL)
    return target.getvalue()


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.sample(4)
def test_files_of_every_length_open_in_both_directions(size):
    content = random.Random(size).randbytes(size)

    assert by_python(decrypt_file, by_core("encrypt", content)) == content
    assert by_core("decrypt", by_python(encrypt_file, content), piece=3 << 20) == content


def test_tink_opens_a_file_of_the_core():
    content = random.Random(0).randbytes(SEGMENT_BYTES)
    sealed = io.BytesIO(by_core("encrypt", content))

    with of_tink().new_decrypting_stream(sealed, LABEL.encode()) as opened:
        assert opened.read() == content


def test_an_empty_segment_after_a_full_one_is_refused():
    sealed = seal_stream(KEY, LABEL.encode(), b"", cut=[bytes(FIRST_PLAIN_BYTES), b""])

    with pytest.raises(CoreError, match="changed or truncated after its first 1 MiB"):
        by_core("decrypt", sealed)


@pytest.mark.parametrize("options", [{"key": bytes(32)}, {"label": ""}])
def test_another_key_or_label_is_named_as_a_cause(options):
    with pytest.raises(CoreError, match="another key or other associated data") as error:
        by_core("decrypt", by_core("encrypt", b"hello"), **options)

    assert error.value.kind == "damaged-file"


@pytest.mark.parametrize(
    ("before", "length", "last"),
    [(0, FIRST_PLAIN_BYTES - 1, False), (0, FIRST_PLAIN_BYTES + 1, True), (1, 0, True)],
    ids=["short", "long", "empty"],
)
def test_the_framing_gives_no_nonce_for_a_wrong_cut_or_afterwards(before, length, last):
    handle = invoke("encrypt_framing", KEY)[0]["handle"]
    for _ in range(before):
        invoke("next_segment", handle=handle, length=FIRST_PLAIN_BYTES, last=False)

    with pytest.raises(CoreError, match="must fill its room"):
        invoke("next_segment", handle=handle, length=length, last=last)
    with pytest.raises(CoreError, match="the handle is closed"):
        invoke("next_segment", handle=handle, length=1, last=True)


def test_the_framing_gives_no_nonce_after_the_last_segment():
    handle = invoke("encrypt_framing", KEY)[0]["handle"]
    invoke("next_segment", handle=handle, length=0, last=True)

    with pytest.raises(CoreError, match="the handle is closed"):
        invoke("next_segment", handle=handle, length=1, last=True)
