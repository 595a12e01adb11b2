"""Encrypts one file under a backup key, as the packages for apps do (docs/apps/python.md)."""

from __future__ import annotations

from typing import BinaryIO

from quorumvault import _arguments
from quorumvault._tracebacks import hides_secrets
from quorumvault_engines.stream import SEGMENT_BYTES, Opener, Sealer

__all__ = ["decrypt_file", "encrypt_file"]


@hides_secrets
def encrypt_file(key: bytes, source: BinaryIO, target: BinaryIO, associated_data: str = "") -> None:
    """Encrypt all of `source` to `target`, under a backup key of 32 bytes.

    `associated_data` is not stored, and `decrypt_file` needs the same text. Use it to bind the file
    to its account or purpose.
    """
    _copy(Sealer(*_checked(key, associated_data)), source, target)


@hides_secrets
def decrypt_file(key: bytes, source: BinaryIO, target: BinaryIO, associated_data: str = "") -> None:
    """Decrypt all of `source` to `target`. Discard the output after an error: it is incomplete.

    Raises:
        ValueError: the file was changed or truncated, or the key or the associated data is another.

    """
    _copy(Opener(*_checked(key, associated_data)), source, target)


def _checked(key: bytes, associated_data: str) -> tuple[bytes, bytes]:
    if len(key := _arguments.binary(key, "key")) != 32:
        raise ValueError(f"this needs a backup key of 32 bytes, not {len(key)}")
    return key, _arguments.text(associated_data, "associated_data").encode()


def _copy(stream: Sealer | Opener, source: BinaryIO, target: BinaryIO) -> None:
    while True:
        piece = _arguments.binary(source.read(SEGMENT_BYTES), "what source.read returns")
        try:
            output = stream.feed(piece) if piece else stream.finish()
        except ValueError as error:
            raise ValueError(
                "the file does not decrypt: it was changed or truncated, or it was encrypted with"
                " another key or other associated data"
            ) from error
        _write_all(target, output)
        if not piece:
            return


def _write_all(target: BinaryIO, data: bytes) -> None:
    """Write all of `data`, even to an unbuffered file or socket that takes only a part at once.

    A writer that returns no count is assumed to have taken everything.
    """
    while (written := target.write(data)) is not None and written < len(data):
        data = data[written:]
