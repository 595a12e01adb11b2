"""Operations of a history: each `invoke` with its answer.

Time is the position in the history. If the outcome is unknown (`info`, or no answer), the operation
may take effect at any position after its invoke, or never.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from msgspec import structs

from chaos.checkers.findings import Violation, at

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.history import Event, Op, Seen

NEVER = math.inf
"""The end of an operation whose outcome is unknown."""


@dataclass(frozen=True)
class Operation:
    """One request and its answer."""

    call: Event
    answer: Event | None
    begin: int
    end: float
    answered: float = NEVER
    """The position of the answer, even if the outcome is unknown."""

    @property
    def op(self) -> Op:
        """The kind of request."""
        return self.call.op

    @property
    def account(self) -> str:
        """The account."""
        return self.call.account

    @property
    def ok(self) -> bool:
        """Whether it succeeded."""
        return self.answer is not None and self.answer.phase == "ok"

    @property
    def failed(self) -> bool:
        """Whether it was refused."""
        return self.answer is not None and self.answer.phase == "fail"

    @property
    def unknown(self) -> bool:
        """Whether the outcome is unknown."""
        return not self.ok and not self.failed

    @property
    def registration_id(self) -> str:
        """The registration from the answer, or else from the request."""
        answered = "" if self.answer is None else self.answer.registration_id
        return answered or self.call.registration_id

    @property
    def era(self) -> int | None:
        """The era from the answer, or else from the request."""
        answered = None if self.answer is None else self.answer.era
        return self.call.era if answered is None else answered

    @property
    def attempt_id(self) -> str:
        """The attempt from the request, or else from the answer."""
        answered = "" if self.answer is None else self.answer.attempt_id
        return self.call.attempt_id or answered

    @property
    def code(self) -> str:
        """The problem's code."""
        return "" if self.answer is None else self.answer.code

    @property
    def charged(self) -> str:
        """Whether this request charged: yes, no or unknown."""
        if self.answer is None:
            return "unknown"
        if self.ok:
            return "no" if self.answer.replayed else "yes"
        return self.answer.charged or "unknown"

    @property
    def remaining(self) -> int | None:
        """The remaining guesses in the answer."""
        return None if self.answer is None else self.answer.guesses_remaining

    @property
    def receipt(self) -> Seen | None:
        """The receipt in the answer."""
        return None if self.answer is None else self.answer.receipt

    @property
    def is_start(self) -> bool:
        """Whether it starts a registration, which only reads the era."""
        return self.op == "register" and not self.call.registration_id

    def __str__(self) -> str:
        fate = at(self.answer) if self.answer is not None else "[no answer]"
        said = self.code or ("" if self.answer is None else self.answer.state)
        return f"{at(self.call)}…{fate}{' ' + said if said else ''}"


def pair(history: Sequence[Event]) -> tuple[list[Operation], list[Violation]]:
    """Pair invokes with answers, in order of the invokes; also find errors of the history."""
    found: list[Violation] = []
    open_calls: dict[int, tuple[int, Event]] = {}
    done: list[Operation] = []
    for place, event in enumerate(history):
        before = open_calls.get(event.client)
        if event.phase == "invoke":
            if before is not None:
                found.append(_malformed(f"{at(event)} while {at(before[1])} is open"))
                done.append(Operation(before[1], None, before[0], NEVER))
            open_calls[event.client] = (place, event)
            continue
        if before is None or (before[1].op, before[1].account) != (event.op, event.account):
            found.append(_malformed(f"{at(event)} answers no request"))
            continue
        del open_calls[event.client]
        end = NEVER if event.phase == "info" else place
        done.append(Operation(before[1], event, before[0], end, place))
    done += [Operation(call, None, place, NEVER) for place, call in open_calls.values()]
    parts = [part for each in done for part in _parts(each)]
    return sorted(parts, key=lambda each: each.begin), found


def _parts(each: Operation) -> list[Operation]:
    """Split a PUT that includes the activation into a registration and an activation.

    The two commands are not atomic. If the answer is a refusal or `pending`, the PUT has not
    activated anything and never will, so it is not split. If the answer is `active`, another
    request may have stored the registration.
    """
    answer = each.answer
    if not each.call.activates or each.failed or (answer and answer.state == "pending"):
        return [each]
    call = structs.replace(each.call, op="activate")
    activation = replace(each, call=call, answer=answer and structs.replace(answer, op="activate"))
    return [Operation(each.call, None, each.begin, NEVER), activation]


def by_account(operations: Sequence[Operation]) -> dict[str, list[Operation]]:
    """The operations of each account, in order."""
    found: dict[str, list[Operation]] = {}
    for each in operations:
        found.setdefault(each.account, []).append(each)
    return found


def _malformed(what: str) -> Violation:
    return Violation("operations", "history", what)
