"""The alarms of a host. Whoever raises an alarm must also say when it ends.

An alarm is either a condition, which is shown while it holds, or an event, which is shown for
ALARM_EVENT_NS after it last happened. The node's event log keeps both.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.limits import MAX_ALARMS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

LEDGER_REFUSED: Final = "the ledger of this node refused"
STATE_HASH: Final = "state hash"
CRITICAL: Final = {LEDGER_REFUSED: "BudgetViolation", STATE_HASH: "StateHashMismatch"}
"""Maps the words that make an alarm critical to the name of its runbook. Alarms are recognised by
their words, because nodes report them as plain text."""


def critical_runbook(text: str) -> str:
    """Return the runbook for the alarm with this text, or "" if the alarm is not critical."""
    return next((runbook for words, runbook in CRITICAL.items() if words in text), "")


def most_important(texts: Iterable[str]) -> list[str]:
    """Select at most MAX_ALARMS alarm texts, preferring critical ones and then later ones."""
    return sorted(texts, key=lambda text: bool(critical_runbook(text)))[-MAX_ALARMS:]


class _Raised(NamedTuple):
    lasts: Callable[[], bool]
    is_condition: bool


class Alarms:
    """The present alarms, at most MAX_ALARMS. Alarms for events are dropped before conditions."""

    def __init__(self) -> None:
        self._raised: dict[str, _Raised] = {}

    def add(self, text: str, lasts: Callable[[], bool], *, is_condition: bool) -> None:
        """Show `text` as an alarm for as long as `lasts()` is true. Equal texts make one alarm."""
        self._raised[text] = _Raised(lasts, is_condition)
        if len(self._raised) > MAX_ALARMS:
            events_first = sorted(self.current(), key=lambda each: self._raised[each].is_condition)
            self._raised = {each: self._raised[each] for each in most_important(events_first)}

    def current(self) -> tuple[str, ...]:
        """The alarms that have not ended."""
        self._raised = {text: each for text, each in self._raised.items() if each.lasts()}
        return tuple(self._raised)
