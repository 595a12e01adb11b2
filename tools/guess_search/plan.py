"""The searches that run, with their limits.

`make test-all` runs the usual ones, and `make search` the large ones.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from tools.guess_search.bounds import Situation
from tools.guess_search.five_seats import FiveSeats
from tools.guess_search.forged_log import ForgedLog, Origin
from tools.guess_search.guards import Guard
from tools.guess_search.honest_guesses import HonestGuesses
from tools.guess_search.honest_ledgers import HonestLedgers
from tools.guess_search.model import Model
from tools.guess_search.old_disk import OldDisk, StartRule
from tools.guess_search.product import CheckedModel

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tools.guess_search.explorer import Search

_forged = partial(Situation, forged_log=True)

_USUAL_SITUATIONS: Final = (
    *(_forged(limit=2, compromised=c, proofs=1) for c in (0, 1, 2)),
    *(_forged(limit=2, compromised=c, replacements=1) for c in (0, 1, 2)),
    *(_forged(limit=1, compromised=c, restores=1) for c in (0, 1, 2)),
    _forged(limit=1, compromised=1, replacements=1, proofs=1),
    _forged(limit=2, compromised=2, replacements=2, restores=1, proofs=2),
    _forged(limit=2, old_disks=1),
    _forged(limit=1, old_disks=2),
    _forged(limit=1, compromised=1, old_disks=1, replacements=1),
)
_LARGE_SITUATIONS: Final = (
    *(_forged(limit=3, compromised=c, proofs=1) for c in (0, 1, 2)),
    *(_forged(limit=3, compromised=c, replacements=1) for c in (0, 1, 2)),
    *(_forged(limit=2, compromised=c, restores=1) for c in (0, 1, 2)),
    _forged(limit=1, replacements=1, proofs=1),
    _forged(limit=2, compromised=1, replacements=1, proofs=1),
    _forged(limit=1, compromised=1, replacements=1, restores=1, proofs=1),
    _forged(limit=6, compromised=2, replacements=1, restores=2, proofs=1),
    _forged(limit=1, old_disks=1, proofs=1),
    _forged(limit=1, compromised=1, old_disks=1, restores=1),
)


def _honest_log(*, large: bool) -> Iterator[Search[Any]]:
    for search in (HonestGuesses, HonestLedgers):
        yield search(CheckedModel(3 if large else 2))


def _forged_log(*, large: bool) -> Iterator[Search[Any]]:
    for origin in Origin:
        yield ForgedLog(CheckedModel(3 if large else 2), origin)


def _five_seats(*, large: bool) -> Iterator[Search[Any]]:
    for situation in _LARGE_SITUATIONS if large else _USUAL_SITUATIONS:
        # That is enough to reach the bound: two rollbacks in each life, one for each replacement.
        rollbacks = situation.old_disks * (2 * (1 + situation.restores) + situation.replacements)
        yield FiveSeats(CheckedModel(situation.limit), situation, rollbacks)


def _old_disk(*, large: bool) -> Iterator[Search[Any]]:
    for rule in StartRule:
        yield OldDisk(3, rule, elections=2) if large else OldDisk(2, rule, elections=1)


SEARCHES: Final = {
    "honest-log": _honest_log,
    "forged-log": _forged_log,
    "five-seats": _five_seats,
    "old-disk": _old_disk,
}


def _node(origin: Origin) -> Callable[[Guard], Search[Any]]:
    return lambda guard: ForgedLog(Model(1, guard), origin)


_SEARCH_WITHOUT: Final[dict[Callable[[Guard], Search[Any]], tuple[Guard, ...]]] = {
    lambda guard: HonestGuesses(Model(2, guard)): (
        Guard.REGISTER_ERA,
        Guard.CHARGE_LIMIT,
        Guard.PROOF_SIGNATURE,
        Guard.LATE_PROOF,
        Guard.EXPIRE_FULL_LIST,
        Guard.HIDE_WITH_GUESSES,
        Guard.UNDO_KEEPS_LIST,
        Guard.RESTORE_FILLS_HIDDEN,
        Guard.RESTORE_FILLS_LIST,
        Guard.RESTORE_LIFTS_ERA,
        Guard.RESTORE_DROPS_PENDING,
    ),
    lambda guard: HonestLedgers(Model(2, guard)): (
        Guard.LEDGER_SAME_REGISTRATION,
        Guard.LEDGER_KEEPS_HIDDEN,
        Guard.SNAPSHOT_HIDDEN,
        Guard.SNAPSHOT_PROOF,
        Guard.SNAPSHOT_PENDING,
        Guard.MERGE_LATEST_IDS,
    ),
    _node(Origin.FOUNDER): (
        Guard.LEDGER_LIMIT,
        Guard.LEDGER_ID,
        Guard.LEDGER_FLOOR,
        Guard.LEDGER_KEEPS_FLOOR,
        Guard.LEDGER_CHARGE_ERA,
        Guard.LEDGER_NEWER_PROOF,
        Guard.LEDGER_SIGNATURE,
        Guard.LEDGER_IGNORES_UNDO,
        Guard.SHARE_CURRENT,
        Guard.SHARE_LISTED,
        Guard.SHARE_DURABLE,
    ),
    _node(Origin.RESTORED): (Guard.LEDGER_BIRTH_EPOCH, Guard.LEDGER_PROOF_EPOCH),
    _node(Origin.REPLACEMENT): (Guard.MERGE_ID, Guard.MERGE_FLOOR, Guard.SHARE_OVERFULL),
    _node(Origin.REPLACED_AFTER_RESTORE): (Guard.MERGE_EPOCH,),
}
NOT_NEEDED: Final = frozenset({Guard.LEDGER_CHARGE_ERA})
"""The bound holds without these. A charge in an ended era still takes a place in the row."""


def search_without(guard: Guard) -> Search[Any]:
    """Return the search that shows what happens without this guard."""
    return next(make(guard) for make, guards in _SEARCH_WITHOUT.items() if guard in guards)
