"""Streaming authenticated encryption, compatible with Google Tink's AES-GCM-HKDF-Streaming.

A stream is encrypted in segments of 1 MiB under a key of its own. The nonce contains the segment's
number and whether it is the last one, so a changed, truncated, exchanged, repeated or appended
segment does not decrypt. The associated data is part of the key derivation. Tink's own Python
package works on streams only, which costs another thread and another copy of the data; here
`cryptography` encrypts in place. The tests compare the result with Tink's.

    stream  = 40 ‖ salt[32] ‖ prefix[7] ‖ segment 0 ‖ segment 1 …
    key     = HKDF-SHA-256(ikm = key, salt, info = associated data, 32)
    segment = AES-256-GCM(key, nonce = prefix ‖ u32be number ‖ u8 last, no associated data)

A segment has 1,048,576 bytes including its tag; the first has 40 fewer, and the last can be as
short as the tag. An empty plaintext is one empty segment. No empty segment follows a full last one.

Errors are `ValueError`s without an object name; callers add it.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final, TypeAlias

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from quorumvault_engines.hkdf import derive_key

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

Octets: TypeAlias = bytes | bytearray | memoryview

SEGMENT_BYTES: Final = 1_048_576
TAG_BYTES: Final = 16
SALT_BYTES: Final = 32
PREFIX_BYTES: Final = 7
HEADER_BYTES: Final = 1 + SALT_BYTES + PREFIX_BYTES
FIRST_PLAIN_BYTES: Final = SEGMENT_BYTES - HEADER_BYTES - TAG_BYTES
PLAIN_BYTES: Final = SEGMENT_BYTES - TAG_BYTES
MAX_SEGMENTS: Final = 2**32  # the number in the nonce has four bytes; that is 4 PiB


def sealed_length(length: int) -> int:
    """The length of the encrypted stream for a plaintext of `length` bytes."""
    segments = 1 + max(0, -(-(length - FIRST_PLAIN_BYTES) // PLAIN_BYTES))
    return HEADER_BYTES + length + segments * TAG_BYTES


def opened_length(sealed: int) -> int:
    """The length of the plaintext in an encrypted stream of `sealed` bytes.

    Raises:
        ValueError: no stream has this length.

    """
    segments = max(1, -(-sealed // SEGMENT_BYTES))
    length = sealed - HEADER_BYTES - segments * TAG_BYTES
    if length < 0 or sealed_length(length) != sealed:
        raise ValueError(f"a sealed stream cannot have {sealed:,} bytes")
    return length


def seal_into(key: bytes, aad: bytes, parts: Sequence[Octets], out: bytearray | memoryview) -> None:
    """Encrypt the concatenated parts into `out`, which must have exactly the encrypted length."""
    header = _fresh_header()
    cipher = _cipher(key, aad, header)
    with memoryview(out) as view:
        view[:HEADER_BYTES] = header
        position, number = HEADER_BYTES, 0
        for segment, last in _segments(parts):
            end = position + len(segment) + TAG_BYTES
            cipher.encrypt_into(
                _nonce(header, number, last=last), segment, None, view[position:end]
            )
            position, number = end, number + 1
        if position != len(view):
            raise ValueError(f"the sealed stream has {position:,} bytes, not {len(view):,}")


def open_into(key: bytes, aad: bytes, sealed: Octets, out: bytearray | memoryview) -> None:
    """Decrypt a whole stream into `out`, which must have exactly the plaintext's length.

    Raises:
        ValueError: the key or the associated data is another, or the stream was changed. Do not use
            the contents of `out` then.

    """
    if opened_length(len(sealed)) != len(out):
        raise ValueError(f"the stream holds {opened_length(len(sealed)):,} bytes, not {len(out):,}")
    with memoryview(sealed) as source, memoryview(out) as view:
        header = bytes(source[:HEADER_BYTES])
        cipher = _cipher(key, aad, header)
        start, position, number = HEADER_BYTES, 0, 0
        while start < len(source):
            end = min(len(source), (number + 1) * SEGMENT_BYTES)
            until = position + end - start - TAG_BYTES
            nonce = _nonce(header, number, last=end == len(source))
            try:
                cipher.decrypt_into(nonce, source[start:end], None, view[position:until])
            except InvalidTag:
                raise _broken(number) from None
            start, position, number = end, until, number + 1


class Sealer:
    """Encrypts a stream of unknown length piece by piece."""

    def __init__(self, key: bytes, aad: bytes) -> None:
        self._header = _fresh_header()
        self._cipher = _cipher(key, aad, self._header)
        self._pending = bytearray()
        self._number = 0

    def feed(self, plaintext: Octets) -> bytes:
        """The next bytes of the stream; often none, because they come in whole segments."""
        self._pending += plaintext
        pieces = []
        while len(self._pending) > (room := PLAIN_BYTES if self._number else FIRST_PLAIN_BYTES):
            pieces.append(self._seal(room, last=False))
        return b"".join(pieces)

    def finish(self) -> bytes:
        """The last bytes of the stream."""
        return self._seal(len(self._pending), last=True)

    def _seal(self, length: int, *, last: bool) -> bytes:
        nonce = _nonce(self._header, self._number, last=last)
        segment = self._cipher.encrypt(nonce, self._pending[:length], None)
        del self._pending[:length]
        self._number += 1
        return self._header + segment if self._number == 1 else segment


class Opener:
    """Decrypts a stream piece by piece; holds at most one segment in memory.

    Everything that `feed` returns is authentic, but only `finish` shows that the stream was not
    truncated.
    """

    def __init__(self, key: bytes, aad: bytes) -> None:
        self._pending = bytearray()
        self._number = 0
        self._finished = False
        self._key = key
        self._aad = aad
        self._header = b""
        self._cipher: AESGCM | None = None

    def feed(self, sealed: Octets) -> bytes:
        """The next bytes of plaintext; often none, because they come in whole segments.

        Raises:
            ValueError: the key or the associated data is another, or the stream was changed.

        """
        self._check_open()
        pieces = []
        with memoryview(sealed) as view:
            position = 0
            while position < len(view):
                room = self._room() - len(self._pending)
                if not room:  # more bytes follow, so this segment is not the last
                    pieces.append(self._process(last=False))
                    continue
                self._pending += view[position : position + room]
                position += room
        return b"".join(pieces)

    def finish(self) -> bytes:
        """The last bytes of plaintext.

        Raises:
            ValueError: the stream was truncated, or its last segment was changed.

        """
        self._check_open()
        self._finished = True
        if self._cipher is None and len(self._pending) == HEADER_BYTES:
            self._take_header()
        if self._number and len(self._pending) <= TAG_BYTES:
            raise ValueError("the sealed stream ends with an empty segment")
        return self._process(last=True)

    def _check_open(self) -> None:
        if self._finished:
            raise ValueError("the stream is finished")

    def _room(self) -> int:
        if self._cipher is None:
            return HEADER_BYTES
        return SEGMENT_BYTES if self._number else SEGMENT_BYTES - HEADER_BYTES

    def _process(self, *, last: bool) -> bytes:
        if self._cipher is None:
            if last:
                raise ValueError("the sealed stream ends in its header")
            self._take_header()
            return b""
        nonce = _nonce(self._header, self._number, last=last)
        try:
            plaintext = self._cipher.decrypt(nonce, self._pending, None)
        except InvalidTag:
            raise _broken(self._number) from None
        self._pending = bytearray()
        self._number += 1
        return plaintext

    def _take_header(self) -> None:
        self._header = bytes(self._pending)
        self._cipher = _cipher(self._key, self._aad, self._header)
        self._pending = bytearray()


def _segments(parts: Sequence[Octets]) -> Iterator[tuple[Octets, bool]]:
    """The plaintext's segments, and whether each is the last; copied only if it spans two parts."""
    left = sum(len(part) for part in parts)
    room = FIRST_PLAIN_BYTES
    pieces: list[memoryview] = []
    for part in parts:
        view = memoryview(part)
        while view:
            piece = view[:room]
            pieces.append(piece)
            view = view[len(piece) :]
            left -= len(piece)
            room -= len(piece)
            if left and not room:
                yield _joined(pieces), False
                pieces, room = [], PLAIN_BYTES
    yield _joined(pieces), True


def _joined(pieces: list[memoryview]) -> Octets:
    return pieces[0] if len(pieces) == 1 else b"".join(pieces)


def _fresh_header() -> bytes:
    return bytes((HEADER_BYTES,)) + os.urandom(SALT_BYTES + PREFIX_BYTES)


def _cipher(key: bytes, aad: bytes, header: bytes) -> AESGCM:
    if len(key) != 32:
        raise ValueError(f"a stream's key has 32 bytes, not {len(key)}")
    if header[0] != HEADER_BYTES:
        raise ValueError("the sealed stream does not begin with its header's length")
    salt = header[1 : 1 + SALT_BYTES]
    return AESGCM(derive_key("sha256", key, salt=salt, info=aad, length=32))


def _nonce(header: bytes, number: int, *, last: bool) -> bytes:
    if number >= MAX_SEGMENTS:
        raise ValueError(f"a sealed stream has at most {MAX_SEGMENTS:,} segments")
    return header[1 + SALT_BYTES :] + number.to_bytes(4, "big") + bytes((last,))


def _broken(number: int) -> ValueError:
    return ValueError(f"segment {number} was changed, or is another object's")
