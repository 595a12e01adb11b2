"""The names of all keys, and which seats hold them (crypto.md, Keys).

There is a key `oprf/<A>` for every set A of n-t+1 seats, held by the seats in A. All seats hold
`identity` and `seal/<number>`. Each HSM creates its own `node` key, which never leaves it. On a
token, the names have a prefix, in case other applications share the device.
"""

from __future__ import annotations

from itertools import combinations
from typing import Final

KEY_BYTES: Final = 64
IDENTITY: Final = "identity"
NODE: Final = "node"
SEAL_KEY_NUMBER: Final = 1
LABEL_PREFIX: Final = "quorumvault/"
MAX_SEATS: Final = 9
"""Key names contain a set of seats as one digit each."""


def check_scheme(seats: int, threshold: int) -> None:
    """Refuse an impossible scheme.

    Raises:
        ValueError: unless 2 ≤ threshold ≤ seats ≤ 9.

    """
    if not 2 <= threshold <= seats <= MAX_SEATS:
        raise ValueError(f"{threshold} of {seats} seats: need 2 ≤ threshold ≤ seats ≤ {MAX_SEATS}")


def subsets(seats: int, threshold: int) -> list[bytes]:
    """Return the sets of seats that each hold one OPRF key, as bytes of ascending seat numbers.

    These are all sets of `seats - threshold + 1` seats.
    """
    check_scheme(seats, threshold)
    return [bytes(group) for group in combinations(range(1, seats + 1), seats - threshold + 1)]


def held_subsets(seat: int, seats: int, threshold: int) -> list[bytes]:
    """Return the sets of seats whose OPRF key `seat` holds, as bytes of ascending seat numbers.

    With five seats and a threshold of three, there are six.
    """
    if not 1 <= seat <= seats:
        raise ValueError(f"seat {seat}: must be 1…{seats}")
    return [group for group in subsets(seats, threshold) if seat in group]


def oprf_name(group: bytes) -> str:
    """Return the name of the OPRF key of a set of seats: `oprf/124` for seats 1, 2 and 4."""
    return "oprf/" + "".join(str(seat) for seat in group)


def seal_name(key_number: int) -> str:
    """Return the name of a sealing key, such as `seal/1`."""
    return f"seal/{key_number}"


def shared_names(seats: int, threshold: int) -> list[str]:
    """Return the names of all keys that the ceremony generates, in order."""
    oprf = [oprf_name(group) for group in subsets(seats, threshold)]
    return [*oprf, IDENTITY, seal_name(SEAL_KEY_NUMBER)]


def held_names(seat: int, seats: int, threshold: int) -> list[str]:
    """Return the names of the shared keys of one seat, in order: those in its package."""
    oprf = [oprf_name(group) for group in held_subsets(seat, seats, threshold)]
    return [*oprf, IDENTITY, seal_name(SEAL_KEY_NUMBER)]
