"""The public way to encrypt and decrypt a file. `clients/tests` compares it with the Rust core."""

import gc
import hmac
import io
import sys

import pytest

from quorumvault.backup.format import keys
from quorumvault.file_encryption import decrypt_file, encrypt_file
from quorumvault_engines import encoding, hkdf, stream
from quorumvault_engines.stream import SEGMENT_BYTES, sealed_length

KEY = bytes(range(32))


def through(function, content, key=KEY, **options):
    target = io.BytesIO()
    function(key, io.BytesIO(content), target, **options)
    return target.getvalue()


@pytest.mark.parametrize("size", [0, 5, 2 * SEGMENT_BYTES])
def test_an_encrypted_file_decrypts(size):
    sealed = through(encrypt_file, b"x" * size, associated_data="Zoë")

    assert len(sealed) == sealed_length(size)
    assert through(decrypt_file, sealed, associated_data="Zoë") == b"x" * size


@pytest.mark.parametrize(
    ("length", "options"),
    [
        (0, {}),
        (SEGMENT_BYTES, {}),
        (-1, {}),
        (None, {"key": bytes(32)}),
        (None, {"associated_data": "bob"}),
    ],
)
def test_a_truncated_file_or_another_key_is_refused(length, options):
    sealed = through(encrypt_file, bytes(SEGMENT_BYTES))

    with pytest.raises(ValueError, match="the file does not decrypt"):
        through(decrypt_file, sealed[:length], **options)


@pytest.mark.parametrize("function", [encrypt_file, decrypt_file])
def test_a_wrong_argument_is_named(function):
    with pytest.raises(ValueError, match="a backup key of 32 bytes, not 3"):
        through(function, b"", key=b"key")
    with pytest.raises(TypeError, match="key must be bytes"):
        through(function, b"", key=KEY.hex())
    with pytest.raises(TypeError, match=r"source\.read returns must be bytes, not str"):
        function(KEY, io.StringIO("text"), io.BytesIO())


class Pipe(io.BytesIO):
    """Takes only a part of each write, as a file or socket without a buffer may."""

    def write(self, data):
        return super().write(data[:1000])


def test_a_target_that_takes_only_a_part_gets_the_whole_file():
    target = Pipe()

    encrypt_file(KEY, io.BytesIO(b"x" * 5000), target)

    assert through(decrypt_file, target.getvalue()) == b"x" * 5000


def test_the_cipher_calls_no_python_code_in_which_a_daemon_thread_could_end():
    """If Python ends a daemon thread there at exit, it unwinds through Rust, which aborts."""
    files = set()

    def seal_and_open():
        sealer, opener = stream.Sealer(KEY, b"name"), stream.Opener(KEY, b"name")
        opener.feed(sealer.feed(bytes(SEGMENT_BYTES)) + sealer.finish())
        opener.finish()
        keys.key_id_of(KEY)

    seal_and_open()  # The first call may import modules.
    gc.disable()  # A collection could run the finalizers of other tests.
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        seal_and_open()
    finally:
        sys.setprofile(None)
        gc.enable()
    assert files == {__file__, *(each.__file__ for each in (stream, keys, encoding, hkdf, hmac))}
