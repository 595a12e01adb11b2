"""Reads and writes the *stamp*, a small private record that a node always keeps on its token.

It ties a data directory to its token, so that an older copy of the disk is detected (I9;
raft-host.md). SoftHSM can lose an object if it is killed while updating it. So a new stamp is
created completely before the older ones are destroyed. After a kill at any point, the highest
complete stamp is the old or the new one. The next write removes the rest.

The stamp is a data object. On a device without private data objects, the same bytes are split over
the CKA_ID of private keys that have no other use. Both forms share one series of sequence numbers
and are always read, so changing the form is an ordinary write.

Each of several workers has a further stamp with its own label, so no two processes write one stamp.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from pkcs11.constants import Attribute

from hsm.errors import HsmRefused, HsmUnavailable, StampMissing, followed_by
from hsm.key_names import KEY_BYTES, LABEL_PREFIX
from hsm.softhsm_sync import NewObjects, require_room, sync_token_files
from quorumvault_engines.encoding import u32, u64

if TYPE_CHECKING:
    from collections.abc import Iterator

    from hsm.calls import Handle
    from hsm.token import OpenToken

LABEL: Final = "stamp"
MAX_STAMP_BYTES: Final = 4096
"""Devices limit objects to a few kilobytes; a real stamp is much smaller."""
_TRIAL_LABEL: Final = f"{LABEL}/trial"
_TRIAL_BYTES_PER_SHARD: Final = 12
_MAGIC: Final = b"QVS1"
_HEADER_BYTES: Final = len(_MAGIC) + 8 + 4
_SUM_BYTES: Final = 16
MAX_ID_BYTES: Final = 120
"""The most bytes in the id of an object that holds a part of a stamp. The id consists of write id ‖
u8 index ‖ bytes of the stamp. YubiHSM 2 allows 256."""
_WRITE_ID_BYTES: Final = 8
"""The length of the id that all parts of one stamp share. The id is random, so that the parts of an
interrupted write never mix with those of another."""
_PART_BYTES: Final = MAX_ID_BYTES - _WRITE_ID_BYTES - 1


class _Stamp(NamedTuple):
    sequence: int
    data: bytes
    handles: list[Handle]


def label_of(worker: int, workers: int) -> str:
    """Return the label of a worker's stamp. A single worker uses the node's own stamp."""
    return LABEL if workers == 1 else f"{LABEL}/{workers}/{worker}"


def worker_objects(token: OpenToken) -> list[Handle]:
    """Return the token objects that hold the workers' stamps, without the node's own stamp."""
    prefix = f"{LABEL_PREFIX}{LABEL}/".encode()
    return [
        handle
        for handle in token.private_objects()
        if token.calls.attribute(handle, Attribute.LABEL).startswith(prefix)
    ]


def pack(sequence: int, data: bytes) -> bytes:
    """Return the object's value: magic ‖ u64 sequence ‖ u32 length ‖ data ‖ SHA-256(…)[:16]."""
    if len(data) > MAX_STAMP_BYTES:
        raise ValueError(f"stamp: {len(data)} bytes, at most {MAX_STAMP_BYTES}")
    body = _MAGIC + u64(sequence) + u32(len(data)) + data
    return body + hashlib.sha256(body).digest()[:_SUM_BYTES]


def unpack(value: bytes) -> tuple[int, bytes] | None:
    """Return (sequence, data), or None if the object was not completely written."""
    body, checksum = value[:-_SUM_BYTES], value[-_SUM_BYTES:]
    length = int.from_bytes(body[_HEADER_BYTES - 4 : _HEADER_BYTES], "big")
    if not body.startswith(_MAGIC) or len(body) != _HEADER_BYTES + length:
        return None
    if hashlib.sha256(body).digest()[:_SUM_BYTES] != checksum:
        return None
    return int.from_bytes(body[4:12], "big"), body[_HEADER_BYTES:]


def read(token: OpenToken, label: str = LABEL) -> bytes:
    """Return the data of the newest complete stamp; raises StampMissing, HsmUnavailable."""
    return token.calls.read_back(lambda: _newest(token, label)).data


def _newest(token: OpenToken, label: str, written: bytes | None = None) -> _Stamp:
    """Return the newest complete stamp.

    Raises StampMissing if there is none, or if `written` is given and differs from it.
    """
    complete, _ = _find(token, label)
    if not complete or written not in (None, pack(complete[-1].sequence, complete[-1].data)):
        raise StampMissing(token.label)
    return complete[-1]


def write(token: OpenToken, data: bytes, label: str = LABEL) -> None:
    """Replace the stamp; it is durable when this returns. Raises HsmUnavailable, ValueError."""
    complete, incomplete = _find(token, label)
    sequence = complete[-1].sequence + 1 if complete else 1
    value = pack(sequence, data)
    if len(complete) > 1:
        sync_token_files(token.module.path)  # the newest may be of an interrupted write
    _destroy(token, complete[:-1], incomplete)  # first: failing writes must not fill the device
    try:
        _store(token, label, value)
    except HsmUnavailable:
        require_room(token.module.path)  # SoftHSM does not say why a write has failed.
        raise
    _destroy(token, complete[-1:], [])


def _store(token: OpenToken, label: str, value: bytes) -> None:
    """Create a stamp, and make sure that it is durable."""
    module = token.module.path
    new = NewObjects(module)

    def require_written() -> None:
        # If a write has failed, SoftHSM may return the object from its memory. Another worker's
        # file is unfinished only for a moment, so `read_back` waits for it.
        if unwritten := new.unfinished():
            raise HsmUnavailable(f"SoftHSM could not write {unwritten}: check its disk")

    _create(token, label, value)
    token.calls.read_back(require_written)
    sync_token_files(module, new.folders)
    try:
        token.calls.read_back(lambda: _newest(token, label, value))
    except StampMissing:
        raise HsmRefused(
            "it does not return the stamp as it was written",
            "try another hsm.stamp_storage (--stamp-storage)",
            function="C_GetAttributeValue",
        ) from None


def trial_data(shards: int) -> bytes:
    """Return dummy data of the size that a stamp usually has with this number of shards."""
    return bytes(_TRIAL_BYTES_PER_SHARD * shards)


def measure_ms(token: OpenToken, shards: int) -> float:
    """Return the milliseconds that it takes to write a stamp for this number of shards.

    This writes a trial stamp under a separate label and then destroys it, so the node's real stamp
    is not touched.
    """
    begun = time.perf_counter()
    with followed_by(lambda: destroy(token, _TRIAL_LABEL)):
        write(token, trial_data(shards), _TRIAL_LABEL)
    return (time.perf_counter() - begun) * 1000


def _create(token: OpenToken, label: str, value: bytes) -> None:
    storage = token.settings.stamp_storage
    if storage != "key-ids":
        try:
            token.create_data(label, value)
        except HsmRefused:
            if storage == "data-object":
                raise
        else:
            return
    write_id = secrets.token_bytes(_WRITE_ID_BYTES)
    for index, start in enumerate(range(0, len(value), _PART_BYTES)):
        part = write_id + bytes([index]) + value[start : start + _PART_BYTES]
        token.import_key(label, secrets.token_bytes(KEY_BYTES), on_token=True, key_id=part)


def exists(token: OpenToken) -> bool:
    """Whether the token has a stamp, complete or not."""
    return bool(token.private_objects(LABEL))


def destroy(token: OpenToken, label: str = LABEL) -> int:
    """Destroy every stamp with this label, the newest last; return the number of objects."""
    return _destroy(token, *_find(token, label))


def _destroy(token: OpenToken, complete: list[_Stamp], incomplete: list[Handle]) -> int:
    handles = [*incomplete, *(handle for stamp in complete for handle in stamp.handles)]
    for handle in handles:
        token.destroy(handle)
    return len(handles)


def _find(token: OpenToken, label: str) -> tuple[list[_Stamp], list[Handle]]:
    """Return complete stamps in ascending order, and the objects of incomplete ones."""
    complete: list[_Stamp] = []
    incomplete: list[Handle] = []
    for value, handles in _values(token, label):
        parsed = unpack(value)
        if parsed is None:
            incomplete += handles
        else:
            complete.append(_Stamp(*parsed, handles))
    return sorted(complete, key=lambda stamp: stamp.sequence), incomplete


def _values(token: OpenToken, label: str) -> Iterator[tuple[bytes, list[Handle]]]:
    """Yield the bytes and the token objects of each stamp with this label, complete or not."""
    writes: dict[bytes, dict[Handle, bytes]] = {}
    for handle in token.private_objects(label):
        if token.is_key(handle):
            part = token.calls.attribute(handle, Attribute.ID)
            writes.setdefault(part[:_WRITE_ID_BYTES], {})[handle] = part[_WRITE_ID_BYTES:]
        else:
            yield token.calls.attribute(handle, Attribute.VALUE), [handle]
    for parts in writes.values():  # a repeated call may have stored a part twice
        yield b"".join(part[1:] for part in sorted(set(parts.values()))), list(parts)
