"""Builds the ledger of a replacement node from its own rows and those of three other seats.

A replacement has the keys of its seat, but the ledger of the old node is gone. If it began with an
empty one, an attacker with a forged log who has used up all guesses would get fresh shares. It
cannot trust the log to fill the gap either, because the ledger exists to distrust the log.

So it asks other seats. Every finished evaluation with the old node also needed shares from two of
the four other seats. Any three of those four include one of the two, so every such attempt is in at
least one of three ledgers. The merge takes the most restrictive view: the highest floor, the latest
proof, and the attempts of all rows that have this proof.

A dishonest seat can do limited harm. It cannot invent a proof to empty the list, because
`row_error` verifies each one, and a seat with an impossible row is not used at all. It can add
attempts or raise the floor, which makes the new node deny shares but gives no guess.

The merge can still miss attempts in two ways. A dishonest seat can hide the attempts that it knows.
And a forged log can take the old node's share first, and show the attempt to other seats only after
the merge. It can withhold proofs in the same way. At worst the merge learns nothing, and the seat
gives `limit` further shares, and `limit` more for each proof (crypto.md, Bound). With an honest log
a replacement adds no guess.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.state_machine.ledger import NO_ROW, LedgerRow, id_matches, proof_verifies

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.state_machine.record import Rules


def row_error(rules: Rules, record_id: bytes, row: LedgerRow) -> str | None:
    """Return why no honest node can have this row, which `ledger.decode_row` accepted, or None."""
    if row.current is None:
        return None
    if not id_matches(record_id, row.current):
        return "its registration id does not match its fields"
    if row.proved is not None and not proof_verifies(rules, row.current, row.proved):
        return "its proof does not verify"
    if row.proved is not None and not rules.in_epoch(row.proved.era):
        return "its proof is of another restore epoch"
    return None


def merge(rules: Rules, own: LedgerRow | None, others: Sequence[LedgerRow | None]) -> LedgerRow:
    """Merge several ledger rows of one record into a row that counts no less than any of them.

    None stands for a row that is not stored. The result has the highest `floor`. Its `current` is
    that of the rows with this floor, or none if they differ. Its `proved` is the latest proof among
    these rows, and its `ids` are those of the rows with that proof. They are cut at `limit` + 1,
    because a node with more than `limit` gives no share.

    A registration of another epoch stays current only if all `others` name it. One of them is
    honest, so it is the restored one, and not one that the restore has left behind.
    """
    rows = [row or NO_ROW for row in (own, *others)]
    floor = max(row.floor for row in rows)
    highest = [row for row in rows if row.floor == floor]
    current = highest[0].current
    if current is None or any(row.current != current for row in highest):
        return LedgerRow(floor, None, None, ())
    if not rules.in_epoch(current.birth_era) and any(row.current != current for row in rows[1:]):
        return LedgerRow(floor, None, None, ())
    proofs = [row.proved for row in highest if row.proved is not None]
    proved = max(proofs, key=lambda proof: proof.era, default=None)
    era = proved and proved.era
    latest = [row for row in highest if (row.proved and row.proved.era) == era]
    ids = tuple(dict.fromkeys(attempt for row in latest for attempt in row.ids))
    return LedgerRow(floor, current, proved, ids[: rules.limit + 1])
