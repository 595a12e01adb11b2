"""The requests of a node to its HSM, and their counters.

Nothing else uses the keys. Registrations are encrypted outside the device, with keys that it
derives for this one call.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Literal, TypeAlias

from hsm import sealing
from hsm.errors import SealBroken
from hsm.key_names import SEAL_KEY_NUMBER
from hsm.prf import subset_message

if TYPE_CHECKING:
    from hsm.probe import SeatKeys
    from hsm.sealing import SealedContents
    from hsm.token import OpenToken

Operation: TypeAlias = Literal["subset_prfs", "seal", "unseal", "write_stamp"]


def subset_prfs(
    token: OpenToken, keys: SeatKeys, registration_id: bytes
) -> list[tuple[bytes, bytes]]:
    """Compute a registration's PRF under each OPRF key of this seat; raises HsmUnavailable.

    Each result is paired with the set of seats that hold its key.
    """
    message = subset_message(registration_id)
    return [(group, token.sign(key, message)) for group, key in keys.oprf]


def seal(
    token: OpenToken,
    keys: SeatKeys,
    record_id: bytes,
    registration_id: bytes,
    contents: SealedContents,
) -> bytes:
    """Seal a registration with the present sealing key; raises HsmUnavailable."""
    prf = partial(token.sign, keys.seal[SEAL_KEY_NUMBER])
    return sealing.seal(prf, SEAL_KEY_NUMBER, record_id, registration_id, contents)


def unseal(
    token: OpenToken, keys: SeatKeys, record_id: bytes, registration_id: bytes, sealed: bytes
) -> SealedContents:
    """Open a sealed registration; raises HsmUnavailable, SealBroken."""
    key_number = sealing.key_number_of(sealed)
    key = keys.seal.get(key_number)
    if key is None:
        raise SealBroken(f"no sealing key with the number {key_number}")
    return sealing.unseal(partial(token.sign, key), record_id, registration_id, sealed)


@dataclass(slots=True)
class OperationStats:
    """Counters of one operation since start."""

    done: int = 0
    failed: int = 0
    seconds: float = 0.0
    """Sum over all requests, including the time in the queue."""


@dataclass(slots=True)
class HsmStats:
    """A copy of the counters since start."""

    operations: dict[Operation, OperationStats] = field(default_factory=dict)
    busy: int = 0
    """Requests refused with HsmBusy."""
    waiting: int = 0
    """Requests in the queue now."""
    lost: int = 0
    """How often the HSM became unavailable."""
    reopened: int = 0
