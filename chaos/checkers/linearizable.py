"""I7: is there an order of a record's operations that explains every answer?

For each record it runs the search of Wing and Gong, with Lowe's cache of visited configurations, as
porcupine does. Each operation becomes steps with the span of history in which they can happen:

- An answered effect is a step that must happen.
- An effect that cannot be excluded is a step that may happen, at any time after the invoke. A
  success can have had an earlier effect, too: if a snapshot replaced the entry with the outcome,
  the host does not learn it and proposes again. An attempt answered as newly charged has no such
  effect (I5).
- A refusal has no effect, neither before its answer nor after it. What any error says about the
  record is a step that must happen and changes nothing.

If no order is found, the search is repeated with rare cases: commands that are applied twice, then
attempts that are charged in two eras (see `Search`).

At any time, a full list may become locked and a hidden key may be purged, because no operation asks
for that.

Three things keep the search small. A step that must happen and changes nothing is taken at once,
unless this excludes its own earlier effect. A state is discarded if its version is higher than that
of a step that must still happen, or if its era cannot reach the era that such a step reports
(`Due`). Attempts with unknown outcome are interchangeable if they have the same id, or ids that
appear nowhere else; the earliest is taken first.

A record that cannot be decided within the limit counts as a violation.
"""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass
from enum import Flag, auto
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from chaos.checkers.findings import Violation
from chaos.checkers.model import ABOUT_THE_RECORD, Model, ModelState
from chaos.checkers.operations import NEVER, by_account

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from chaos.checkers.operations import Operation

MAX_CONFIGURATIONS: Final = 1_000_000
"""The most configurations that the search visits for one record, which takes less than a minute.

A configuration is a set of finished steps and the resulting state. Hundreds of operations usually
need thousands of configurations. If many requests have no answer, they can need half a million
(simulator seed 1100207).
"""
MAX_STEPS: Final = 4
"""The most steps that one operation can have.

An attempt needs this many if it is charged in two eras, and then refused as superseded.
"""
UNFENCED: Final = {"register", "activate", "delete"}


class Rare(Flag):
    """The rare events that the search for an order of operations may assume.

    One is that a command is applied twice, and the other is that an attempt is charged in two eras.
    They make the search larger, so they are allowed only after a search without them has failed.
    """

    NOTHING = 0
    DELAYED_COPIES = auto()
    CROSSINGS = auto()


RARE: Final = (Rare.NOTHING, Rare.DELAYED_COPIES, Rare.DELAYED_COPIES | Rare.CROSSINGS)


@dataclass(frozen=True)
class Due:
    """An era that an answer reported, and the version by which the record must be in that era.

    Each counted attempt raises the version by one, and the list of attempts is emptied only when
    the era rises. So if n attempts are listed, the era began at least n versions earlier, unless an
    undo began it.
    """

    era: int
    version: int

    def can_be_met(self, state: ModelState) -> bool:
        """Whether a record in this state can still be in the required era by that version.

        Each new version raises the era by at most one, and the era never falls.
        """
        missing = self.era - state.era
        return 0 <= missing <= max(0, self.version - state.version)


@dataclass(frozen=True)
class Step:
    """A change that an operation makes to a record, or a state of the record that it reports.

    The checker searches for an order of steps that explains every answer. That order must include
    each `required` step. The other steps may not have happened, so it can leave them out.
    """

    bits: int
    """A bit mask of the steps that count as done after this one.

    The lowest bit is this step's own. A second bit stands for the operation's earlier effect, which
    cannot happen after this step.
    """
    silent: int
    follows: int
    """The bit of the step that must happen before this one, or 0."""
    operation: Operation
    run: Callable[[ModelState], ModelState | None]
    end: float
    required: bool
    version: float
    """The version after the step if the answer has one, else infinity."""
    due: Due | None
    """Set if the answer has an era."""
    twins: str | None
    """A label that interchangeable steps share.

    For an attempt with an unknown outcome, it is the attempt's id, or an empty string if that id
    appears nowhere else. For any other step it is None.
    """


def check(
    operations: Sequence[Operation],
    limit: int,
    restored: Mapping[str, ModelState],
    *,
    finalized: bool = False,
) -> list[Violation]:
    """Find records whose answers cannot be explained by any order of the operations."""
    found: list[Violation] = []
    for account, made in by_account(operations).items():
        model = Model(limit, restored.get(account), finalized=finalized)
        for rare in RARE:
            search = Search(model, made, rare)
            if search.explain():
                break
        else:
            if search.exhausted:
                what = f"undecided after {MAX_CONFIGURATIONS} configurations"
            else:
                what = "no order of its operations explains the answers"
            told = f"account {account}: {what}. {search.story()}"
            found.append(Violation("linearizable", "I7", told, search.exhausted))
    return found


class Search:
    """Searches for an order of one record's operations that explains all their answers.

    With `DELAYED_COPIES` some commands may be applied a second time. A node that gets no answer to
    a proposal sends it again, so the log can have a command twice. A copy normally has no effect,
    because the record's era has risen. The exceptions concern a *pending* registration: a Register
    in its era, a Delete that found nothing, and an Activate that came before its Register. Such
    copies can cause a conflict, but never cost a key or a guess. A refused request has no such
    copy.

    With `CROSSINGS` an attempt may also be charged in an earlier era. This happens if a snapshot
    replaces the log entry of the charge, so that the node does not learn its outcome. The node then
    finds that the era has ended, and proposes the charge again in the next one (simulator seed
    1201434). This is allowed: I5 promises one charge within an era.
    """

    def __init__(self, model: Model, made: Sequence[Operation], rare: Rare = Rare.NOTHING) -> None:
        self._model = model
        self._steps = _Steps(model, made, crossings=Rare.CROSSINGS in rare).steps
        self._required = [each for each in self._steps if each.required]
        self._top = MAX_STEPS * len(made) - 1
        """The position of the first step's bit in the bit masks of steps.

        Each further step has the next lower bit.
        """
        self._must = sum(self._own(each) for each in self._required)
        self._may = sum(self._own(each) for each in self._steps if not each.required)
        self._least = [math.inf]
        """For each step: the lowest version in the answers of this step and all later ones."""
        self._due: list[Due | None] = [None]
        """For each step, the most urgent `Due` of this step and all later ones."""
        for each in reversed(self._steps):
            least = each.version if each.required else math.inf
            self._least.append(min(least, self._least[-1]))
            self._due.append(_sooner(each.due, self._due[-1]))
        self._least.reverse()
        self._due.reverse()
        copied = {
            (each.op, each.call.registration_id, each.call.era, each.call.final): each
            for each in reversed(made)  # Keep the first.
            if each.op in UNFENCED and not each.is_start and not each.failed
        }
        self._copied = list(copied.values()) if Rare.DELAYED_COPIES in rare else []
        known = [each.version for each in self._required if each.version < math.inf]
        self._most = max(known, default=model.first.version) + len(self._copied)
        self._stuck: tuple[int, ModelState, list[Step]] = (-1, model.first, [])
        """How far the search has come, for the error message: the largest number of answers that it
        has explained, the state at that point, and the steps that did not fit there."""
        self.configurations = 0
        self.exhausted = False

    def explain(self) -> bool:
        """Whether an order was found within the limit."""
        seen: set[tuple[int, ModelState]] = set()
        stack = [(0, self._model.first)]
        while stack:
            done, state = stack.pop()
            if (done, state) in seen:
                continue
            seen.add((done, state))
            self.configurations += 1
            if self.configurations > MAX_CONFIGURATIONS:
                self.exhausted = True
                return False
            undone = self._must & ~done
            if not undone:
                return True
            possible, ceiling, dues = self._possible(done, undone)
            explained = len(self._required) - undone.bit_count()
            if explained > self._stuck[0]:
                self._stuck = (explained, state, possible)
            if state.version <= ceiling and all(due.can_be_met(state) for due in dues):
                stack += reversed(list(self._after(done, state, possible, ceiling)))
        return False

    def _possible(self, done: int, undone: int) -> tuple[list[Step], float, list[Due]]:
        """Return the possible next steps, and two limits for the record's state.

        The steps are sorted with the most urgent first. The limits are the highest version that the
        record may have now, and the eras that it must still reach.

        A step is possible only if it begins before any outstanding required step ends. Such steps
        are close to the first step that is not done, so a long history is walked only once.
        """
        place = at = self._top - (undone.bit_length() - 1)
        end = ceiling = math.inf
        near: list[Step] = []
        dues: list[Due] = []
        while at < len(self._steps) and self._steps[at].operation.begin <= end:
            each = self._steps[at]
            at += 1
            if self._own(each) & ~done:
                near.append(each)
                if each.required:
                    end, ceiling = min(end, each.end), min(ceiling, each.version)
                    dues += [each.due] if each.due else []
        possible = [each for each in near if each.operation.begin <= end]
        earlier = (self._may & ~done) >> (self._top - place + 1)
        while earlier:
            lowest = earlier & -earlier
            possible.append(self._steps[place - lowest.bit_length()])
            earlier ^= lowest
        later = self._due[at]
        dues += [later] if later else []
        ceiling = min(ceiling, self._least[at])
        return _without_later_twins(sorted(possible, key=_end)), ceiling, dues

    @staticmethod
    def _own(step: Step) -> int:
        return step.bits & -step.bits  # The lowest bit is its own.

    def _after(
        self, done: int, state: ModelState, possible: Sequence[Step], ceiling: float
    ) -> Iterator[tuple[int, ModelState]]:
        """Yield each (finished steps, state) that one more step can lead to."""
        after: list[tuple[int, ModelState]] = []
        for each in possible:
            result = None if each.follows & ~done else each.run(state)
            if result is None or result.version > ceiling:
                continue
            if result is not state:
                after.append((done | each.bits, result))
            elif each.required and not each.silent & ~done:
                yield done | each.bits, state
                return
            elif each.required:
                after.append((done | each.bits, result))
        yield from after
        yield from ((done, each) for each in self._model.unasked(state) if each.version <= ceiling)
        if state.version < min(ceiling, self._most):
            until = min(each.end for each in possible if each.required)
            yield from self._delayed_copies(done, state, until)

    def _delayed_copies(
        self, done: int, state: ModelState, until: float
    ) -> Iterator[tuple[int, ModelState]]:
        for each in self._copied:
            again = self._model.effect(each, state) if each.begin <= until else None
            if again is not None:
                yield done, again

    def story(self) -> str:
        """Describe how far the search came, and which answers do not fit there."""
        reached, state, possible = self._stuck
        waiting = [str(each.operation) for each in possible if each.required]
        return (
            f"{reached} of {len(self._required)} answers are explained; then, with the record at"
            f" {state._replace(attempts=frozenset())} and {len(state.attempts)} attempts listed,"
            f" none of these fits: {'; '.join(waiting[:8])}"
        )


def _without_later_twins(steps: Sequence[Step]) -> list[Step]:
    """Of each group of interchangeable steps, keep only the earliest."""
    kept: list[Step] = []
    met: set[str] = set()
    for each in steps:
        if each.twins not in met:
            kept.append(each)
        if each.twins is not None:
            met.add(each.twins)
    return kept


def _sooner(one: Due | None, other: Due | None) -> Due | None:
    if one is None or other is None:
        return one or other
    return min(one, other, key=attrgetter("version"))


def _end(step: Step) -> tuple[float, int]:
    return step.end, step.operation.begin


class _Steps:
    """The steps of all operations, in the order in which they may begin."""

    def __init__(self, model: Model, made: Sequence[Operation], *, crossings: bool) -> None:
        self._model = model
        self._crossings = crossings
        self._named = Counter(each.attempt_id for each in made if each.attempt_id)
        self._undone_in = {each.call.era for each in made if each.op == "undo"}
        self._bits = 1 << MAX_STEPS * len(made)
        self.steps: list[Step] = []
        for each in made:
            self._of(each)

    def _of(self, each: Operation) -> None:
        if each.ok:
            self._success(each)
            return
        last = self._effects_despite_error(each)
        if each.code in ABOUT_THE_RECORD or each.remaining is not None:
            then = partial(self._add, each, required=True, end=each.answered)
            last = then(self._refusal(each), follows=last)
            if (each.op, each.code) == ("attempt", "superseded"):
                then(partial(self._model.unlisted, each), follows=last)

    def _effects_despite_error(self, each: Operation) -> int:
        """Add the steps for the effects that a failed or unanswered request had, or may have.

        Return the bit of the step that certainly happened, or 0.
        """
        if each.op != "attempt":
            if each.unknown and each.op != "observe" and not each.is_start:
                self._add(each, self._effect(each), required=False)
            return 0
        if each.charged == "no":
            return 0
        before = 0
        if self._crossings:
            before = self._add(each, self._effect(each), required=False, alone=True)
        if each.charged == "yes":
            charge = self._charge(each)
            return self._add(each, charge, required=True, end=each.answered, closes=before)
        # If the error says whether this attempt was listed, no other one can stand in for it.
        self._add(each, self._effect(each), required=False, alone=each.code in ABOUT_THE_RECORD)
        return 0

    def _success(self, each: Operation) -> None:
        """Add the steps of a successful operation.

        An optional earlier step is added if the command may have taken effect before, without the
        node learning its outcome.
        """
        run = partial(self._model.answered, each)
        newly = each.op == "attempt" and each.answer is not None and each.answer.replayed is False
        silent = 0
        fenced = newly and not self._crossings  # `Model` limits it to its era.
        if not fenced and each.op != "observe" and not each.is_start:
            silent = self._add(each, self._effect(each), required=False, end=each.end)
        self._add(each, run, required=True, end=each.end, closes=silent)

    def _add(
        self,
        each: Operation,
        run: Callable[[ModelState], ModelState | None],
        *,
        required: bool,
        end: float = NEVER,
        closes: int = 0,
        follows: int = 0,
        alone: bool = False,
    ) -> int:
        self._bits >>= 1
        version = each.receipt.version if required and each.receipt is not None else math.inf
        due = self._due(each) if required else None
        twins = None
        if each.op == "attempt" and not required and end == NEVER and not alone:
            twins = each.attempt_id if self._named[each.attempt_id] > 1 else ""
        self.steps.append(
            Step(
                self._bits | closes, closes, follows, each, run, end, required, version, due, twins
            )
        )
        return self._bits

    def _due(self, each: Operation) -> Due | None:
        """Return the era that an answer requires, with the version by which it must begin.

        Return None unless the answer reports the version and the era of the same moment.
        """
        if each.receipt is None or each.answer is None or each.answer.era is None:
            return None
        if not each.ok or each.op not in ("attempt", "observe"):
            return None
        listed = 0
        has_list = each.answer.state in ("", "active", "exhausted")
        if each.remaining is not None and has_list and each.answer.era - 1 not in self._undone_in:
            listed = self._model.limit - each.remaining
        return Due(each.answer.era, each.receipt.version - listed)

    def _effect(self, each: Operation) -> Callable[[ModelState], ModelState | None]:
        return lambda state: self._model.effect(each, state)

    def _refusal(self, each: Operation) -> Callable[[ModelState], ModelState | None]:
        return lambda state: state if self._model.refused(each, state) else None

    def _charge(self, each: Operation) -> Callable[[ModelState], ModelState | None]:
        def run(state: ModelState) -> ModelState | None:
            after = self._model.charge(each, state)
            if after is None or each.remaining is None:
                return after
            return after if each.remaining == self._model.limit - len(after.attempts) else None

        return run
