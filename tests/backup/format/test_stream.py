"""The encrypted stream is compatible with Tink, and every change is detected."""

import io
import json
import tracemalloc
from base64 import b64encode
from itertools import pairwise

import pytest
from tink import json_proto_keyset_format, secret_key_access, streaming_aead
from tink.proto import aes_gcm_hkdf_streaming_pb2, common_pb2

from quorumvault_engines.stream import (
    FIRST_PLAIN_BYTES,
    HEADER_BYTES,
    PLAIN_BYTES,
    SEGMENT_BYTES,
    Opener,
    Sealer,
    open_into,
    opened_length,
    seal_into,
    sealed_length,
)
from tests.support.backup.manifest_kit import seal, unseal
from tests.support.backup.second_writer import seal_stream

streaming_aead.register()

KEY = bytes(range(32))
AAD = b"what it is for"
BORDERS = (FIRST_PLAIN_BYTES, FIRST_PLAIN_BYTES + PLAIN_BYTES)
SIZES = [0, 1, 4096, *(border + step for border in BORDERS for step in (-1, 0, 1)), 4 * 1_048_576]


def of_tink(key=KEY):
    """The primitive of Tink with our parameters."""
    proto = aes_gcm_hkdf_streaming_pb2.AesGcmHkdfStreamingKey(version=0, key_value=key)
    proto.params.ciphertext_segment_size = SEGMENT_BYTES
    proto.params.derived_key_size = 32
    proto.params.hkdf_hash_type = common_pb2.SHA256
    keyset = {
        "primaryKeyId": 1,
        "key": [
            {
                "keyId": 1,
                "status": "ENABLED",
                "outputPrefixType": "RAW",
                "keyData": {
                    "typeUrl": "type.googleapis.com/google.crypto.tink.AesGcmHkdfStreamingKey",
                    "value": b64encode(proto.SerializeToString()).decode(),
                    "keyMaterialType": "SYMMETRIC",
                },
            }
        ],
    }
    handle = json_proto_keyset_format.parse(json.dumps(keyset), secret_key_access.TOKEN)
    return handle.primitive(streaming_aead.StreamingAead)


class Kept(io.BytesIO):
    """A buffer that keeps its bytes although Tink closes it."""

    def close(self):
        self.kept = self.getvalue()
        super().close()


def tink_seals(plaintext, aad=AAD):
    out = Kept()
    with of_tink().new_encrypting_stream(out, aad) as stream:
        stream.write(plaintext)
    return out.kept


def tink_opens(sealed, aad=AAD):
    with of_tink().new_decrypting_stream(io.BytesIO(sealed), aad) as stream:
        return stream.read()


def content(size):
    return (b"0123456789abcdef" * (size // 16 + 1))[:size]


@pytest.mark.parametrize("size", SIZES)
def test_tink_opens_what_we_seal(size):
    sealed = seal(KEY, AAD, content(size))
    assert len(sealed) == sealed_length(size)
    assert tink_opens(sealed) == content(size)


@pytest.mark.parametrize("size", SIZES)
def test_we_open_what_tink_seals(size):
    sealed = tink_seals(content(size))
    assert len(sealed) == sealed_length(size)
    assert unseal(KEY, AAD, sealed) == content(size)


@pytest.mark.parametrize("step", [1_000, SEGMENT_BYTES, 2_500_000])
def test_a_stream_may_come_in_pieces_of_any_size(step):
    plaintext = content(3_000_000)
    sealed = bytearray(sealed_length(len(plaintext)))
    seal_into(KEY, AAD, pieces(plaintext, step), sealed)
    assert tink_opens(sealed) == plaintext
    opener = Opener(KEY, AAD)
    assert b"".join(map(opener.feed, pieces(sealed, step))) + opener.finish() == plaintext


@pytest.mark.parametrize("size", SIZES)
def test_a_stream_of_any_length_may_come_in_pieces(size):
    opener = Opener(KEY, AAD)
    assert opener.feed(seal(KEY, AAD, content(size))) + opener.finish() == content(size)


def pieces(data, step):
    return [data[start : start + step] for start in range(0, len(data), step)]


def segments(sealed):
    """Split a stream into its header, the first segment, and the others."""
    cuts = [0, HEADER_BYTES, *range(SEGMENT_BYTES, len(sealed), SEGMENT_BYTES), len(sealed)]
    return [sealed[start:end] for start, end in pairwise(cuts)]


def spliced():
    """Yield the name of a change, and the stream with its own segments rearranged."""
    header, first, second, third = segments(seal(KEY, AAD, content(2_500_000)))
    other = segments(seal(KEY, AAD, content(2_500_000)))
    return {
        "the last segment dropped": [header, first, second],
        "all but the header dropped": [header],
        "nothing left": [],
        "two segments swapped": [header, second, first, third],
        "a segment twice": [header, first, second, second, third],
        "a segment left out": [header, first, third],
        "the last segment twice": [header, first, second, third, third],
        "bytes appended": [header, first, second, third, b"0"],
        "a segment of zeros appended": [header, first, second, third, bytes(SEGMENT_BYTES)],
        "a segment of another stream of the same plaintext": [header, first, other[2], third],
        "the header of another stream": [other[0], first, second, third],
        "the last byte cut off": [header, first, second, third[:-1]],
        "the tag alone": [header, first, second, third[-16:]],
        "cut in the header": [header[:20]],
        "a longer header": [b"\x29", header[1:], first, second, third],
    }


@pytest.mark.parametrize("change", spliced())
def test_a_spliced_stream_does_not_open(change):
    sealed = b"".join(spliced()[change])
    with pytest.raises(ValueError):
        unseal(KEY, AAD, sealed)
    opener = Opener(KEY, AAD)
    with pytest.raises(ValueError):
        opener.feed(sealed) + opener.finish()


@pytest.mark.parametrize(("key", "aad"), [(bytes(32), AAD), (KEY, AAD + b"!"), (KEY, b"")])
def test_a_stream_does_not_open_with_another_key_or_purpose(key, aad):
    with pytest.raises(ValueError):
        unseal(key, aad, seal(KEY, AAD, b"x"))


def test_every_changed_byte_is_seen():
    sealed = seal(KEY, AAD, content(50))
    for place in range(len(sealed)):
        changed = bytearray(sealed)
        changed[place] ^= 1 << place % 8
        with pytest.raises(ValueError):
            unseal(KEY, AAD, changed)


def test_lengths_that_no_stream_has_are_refused():
    known = {sealed_length(size) for size in range(3_000)}
    for length in range(3_000):
        if length in known:
            assert sealed_length(opened_length(length)) == length
        else:
            with pytest.raises(ValueError):
                opened_length(length)
    for size in (*SIZES, 2**40):
        assert opened_length(sealed_length(size)) == size
    for tag in range(1, 17):
        with pytest.raises(ValueError):
            opened_length(SEGMENT_BYTES + tag)


def test_an_empty_segment_after_a_full_one_is_refused():
    """Only a writer with the key could make one.

    It is refused so that each content has exactly one length.
    """
    sealed = seal_stream(KEY, AAD, b"", cut=[content(FIRST_PLAIN_BYTES), b""])
    assert len(sealed) == SEGMENT_BYTES + 16
    with pytest.raises(ValueError, match="a sealed stream cannot have"):
        unseal(KEY, AAD, sealed)
    opener = Opener(KEY, AAD)
    opener.feed(sealed)
    with pytest.raises(ValueError, match="empty segment"):
        opener.finish()


def test_a_buffer_of_another_size_is_refused():
    sealed = seal(KEY, AAD, b"x")
    for size in (len(sealed) - 1, len(sealed) + 1):
        with pytest.raises(ValueError):
            seal_into(KEY, AAD, (b"x",), bytearray(size))
    for size in (0, 2):
        with pytest.raises(ValueError, match="not"):
            open_into(KEY, AAD, sealed, bytearray(size))


def test_sealing_the_same_data_twice_gives_different_bytes():
    assert seal(KEY, AAD, b"x") != seal(KEY, AAD, b"x")


def test_a_finished_stream_accepts_no_more_data():
    opener = Opener(KEY, AAD)
    opener.feed(seal(KEY, AAD, b""))
    opener.finish()
    for late in (opener.finish, lambda: opener.feed(b"x")):
        with pytest.raises(ValueError, match="finished"):
            late()


def test_a_long_stream_needs_the_memory_of_a_few_segments():
    sealed = pieces(seal(KEY, AAD, content(24_000_000)), 1_000_000)
    opener = Opener(KEY, AAD)
    tracemalloc.start()
    try:
        got = sum(len(opener.feed(piece)) for piece in sealed)
        got += len(opener.finish())
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert got == 24_000_000
    assert peak < 8 * SEGMENT_BYTES


@pytest.mark.parametrize("size", SIZES)
def test_tink_opens_what_was_sealed_piece_by_piece(size):
    plaintext, sealer = (bytes(range(251)) * (size // 251 + 1))[:size], Sealer(KEY, AAD)
    sealed = sealer.feed(plaintext[:1000]) + sealer.feed(plaintext[1000:]) + sealer.finish()
    assert len(sealed) == sealed_length(size)
    assert tink_opens(sealed) == plaintext
