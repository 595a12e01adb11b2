"""What can reach an honest log. Two searches share these steps.

All nodes apply the same commands, but whoever proposes them may lie: a command can come in any
order, again, late, or with a false era.
"""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Final

from tools.guess_search.values import (
    ERAS_IN_AN_EPOCH,
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    Prove,
    Purge,
    Register,
    Registration,
    Undo,
    is_made_up,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from tools.guess_search.values import Attempt, Command, Proof, Record

NAMES: Final = "AB"
"""The registrations that clients make, in this order."""
LAST_ERA: Final = 5
"""A search leaves out the states after this era. Two proofs fit in before it, together with a
second key or with a deletion and its undo."""
RESTORE: Final = "The vault is restored from a backup of this state"
"""Every backup once was the present state, so the search need not keep earlier states."""


def is_in_scope(record: Record) -> bool:
    """Whether the search goes on from this record."""
    return record.era % ERAS_IN_AN_EPOCH <= LAST_ERA


def new_guess(*listed: Attempt) -> Attempt:
    """Return an attempt that is not listed. If it was listed earlier, it counts as new again."""
    return next(name for number in count(1) if (name := f"guess {number}") not in listed)


def new_registrations(
    made: tuple[Registration, ...], record: Record
) -> Iterator[tuple[str, tuple[Registration, ...]]]:
    """Yield the step in which a client makes the next registration, if one is left."""
    for name in NAMES[len(made) : len(made) + 1]:
        step = f"A client makes registration {name} in era {record.era}"
        yield step, (*made, Registration.made(name, record.era))


def commands(
    record: Record,
    made: tuple[Registration, ...],
    new_attempts: Iterable[Attempt],
    proofs: Iterable[Proof],
) -> Iterator[Command]:
    """Yield the commands that a liar can propose, given what clients have made and signed."""
    attempts = [each for each in (*new_attempts, *record.shown.attempts) if not is_made_up(each)]
    for era in range(max(0, record.era - 1), record.era + 1):
        yield from (Charge(era, attempt) for attempt in dict.fromkeys(attempts))
        yield from (Expire(era), Delete(era), Hide(era))
        yield from (kind(era, each.id) for kind in (Undo, Purge) for each in made)
    for registration in made:
        yield from (Register(registration), Activate(registration.id))
    yield from (Prove(proof.registration, proof) for proof in proofs)
    if record.active and record.attempts:
        yield Prove(record.active.id, record.active.proof(record.era, record.attempts[-1], "thief"))
