"""The list of operators whose certificates are withdrawn (crypto.md, Withdrawals).

It maps a name to a Unix time, and covers that name's certificates that were issued before that
time. Lists are only ever merged, so no name leaves a list and no time decreases.
"""

from __future__ import annotations

import asyncio
import hashlib
import time
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from cryptography import x509
from msgspec import Meta

from cluster.transport.certificates import CLOCK_SKEW, OPERATOR_NAME, issued_at
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_json

if TYPE_CHECKING:
    from pathlib import Path

PATH: Final = "/v1/withdrawals"
FILE_NAME: Final = "withdrawn.json"
"""The file lies beside cluster.json, on a node and in the cluster directory."""
MAX_NAMES: Final = 5000
MAX_BYTES: Final = 100 * MAX_NAMES

_Name = Annotated[str, Meta(pattern=rf"\A{OPERATOR_NAME.pattern}\Z")]
Withdrawals = Annotated[dict[_Name, Annotated[int, Meta(gt=0)]], Meta(max_length=MAX_NAMES)]


def read(folder: Path) -> Withdrawals:
    """Read the list in a folder; it is empty if there is no file. Raises InputError."""
    path = folder / FILE_NAME
    try:
        found = read_json(path, "the list of withdrawals") if path.exists() else {}
        withdrawals: Withdrawals = msgspec.convert(found, Withdrawals)
    except (InputError, OSError, msgspec.ValidationError) as error:
        raise InputError(
            f"{path} is unreadable ({error}): copy that file from a node or the cluster directory"
        ) from error
    return withdrawals


def encode(withdrawals: Withdrawals) -> bytes:
    """Encode a list of withdrawn operator certificates for its file.

    Equal lists give equal bytes.
    """
    return msgspec.json.format(msgspec.json.encode(withdrawals, order="sorted")) + b"\n"


def merge(ours: Withdrawals, theirs: Withdrawals) -> Withdrawals:
    """The list that covers all that either list covers. Raises InputError if it is too long."""
    merged = ours | {name: max(at, ours.get(name, 0)) for name, at in theirs.items()}
    if len(merged) > MAX_NAMES:
        raise InputError(
            f"at most {MAX_NAMES:,} names can be withdrawn: rotate the CA instead"
            " (docs/operate/rotation.md)"
        )
    return merged


def add(folder: Path, more: Withdrawals) -> Withdrawals:
    """Merge `more` into the list in a folder durably, and return the result."""
    merged = merge(stored := read(folder), more)
    if merged != stored:
        replace_file(folder / FILE_NAME, encode(merged), 0o644, concurrent=True)
    return merged


def check_times(withdrawals: Withdrawals) -> None:
    """Refuse a time in the future, which would also shut out certificates that are yet to come."""
    latest = time.time() + CLOCK_SKEW.total_seconds()
    if future := [name for name, at in withdrawals.items() if at > latest]:
        raise InputError(
            f"the withdrawal of {future[0]} is dated in the future: set the clock that is wrong. If"
            f" that was the sender's, also remove the name from its {FILE_NAME}"
        )


class RunningWithdrawals:
    """The list of withdrawn operator certificates that a running node enforces."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = asyncio.Lock()
        self.current = read(folder)

    @property
    def digest(self) -> str:
        """Return a digest by which nodes compare their lists; it is empty for an empty list."""
        return hashlib.sha256(encode(self.current)).hexdigest()[:16] if self.current else ""

    def covers(self, name: str, certificate: bytes) -> bool:
        """Whether this operator's certificate (DER) is withdrawn."""
        if name not in self.current:
            return False
        issued = issued_at(x509.load_der_x509_certificate(certificate))
        return issued.timestamp() < self.current[name]

    async def extend(self, offered: Withdrawals) -> None:
        """Enforce the offered list too, even if storing it then fails with OSError."""
        check_times(offered)
        self.current = merge(self.current, offered)
        # If the caller is cancelled, its write must still end before the next one begins.
        await asyncio.shield(self._store())

    async def _store(self) -> None:
        async with self._lock:
            stored = await asyncio.to_thread(add, self._folder, self.current)
            self.current = merge(self.current, stored)
