"""Has a second data center confirm the record's era before a proof is signed for it (I6).

OPAQUE's second message authenticates the record but not the era. A malicious node could name a
later era, keep the proof and use it to reset the guesses in that era. An era that a second data
center has applied is not a future one, so that witness is asked while the attempt is under way.
Only an equal answer ends the check. Otherwise the record is read through the log.

The check gets only a part of the deadline: a user who reaches a single data center must still get
the key. That no longer holds for an attempt on which a witness has differed.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import msgspec

from quorumvault import _failover
from quorumvault._effects import Answer, Flow, Join, Reply, Request, Send
from quorumvault._failover import Sent, send_ahead
from quorumvault._session import Checked, Refusal, Session
from quorumvault.errors import RollbackDetected, Superseded, Tampered
from quorumvault_engines.api import AttemptAnswer, EraAnswer, RecordAnswer

if TYPE_CHECKING:
    from collections.abc import Collection

TIMEOUT_S: Final = 2.0
"""TLS and a linearizable read over 300 ms of round trip take 1.5 s."""

DEADLINE_PART: Final = 0.2
ROUNDS: Final = 4
"""Rounds of requests for the record. Together they take at most 8 s and 60 % of the deadline."""

GET_ERA: Final = Request("GET", "/v1/era", timeout_s=TIMEOUT_S, deadline_part=DEADLINE_PART)
GET_RECORD: Final = replace(_failover.GET_RECORD, timeout_s=TIMEOUT_S, deadline_part=DEADLINE_PART)
GET_INFO: Final = replace(_failover.GET_INFO, timeout_s=TIMEOUT_S, deadline_part=DEADLINE_PART)

Attempted = Checked[AttemptAnswer]
Witness = Checked[Any]


class OvertakenError(Exception):
    """Another device proved the password before this attempt was signed; it may be sent again."""


class EraCheck:
    """The check of the attempt in the state."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._questions: dict[int, Sent] = {}
        """By the endpoint whose answer they are meant to confirm."""
        self._ask_first: int | None = None

    @property
    def _disputed(self) -> bool:
        attempt = self._session.state.attempt
        return attempt is not None and bool(attempt.disputed)

    def ask_ahead(self, endpoint: int) -> Flow[None]:
        """Ask the nearest data center other than that of this endpoint, and do not wait.

        If it is not known which one that is, all are asked, and the first answer counts. After a
        difference nobody is: the fastest node may have lied, and must not decide a second time.
        """
        session = self._session
        if self._disputed:
            return
        own = session.endpoints[endpoint]
        # To confirm a registration, `seat_is_certain` then needs the witness's table of nodes.
        needs_table = session.state.unconfirmed is not None and own.endpoint.seat is None
        if endpoint in self._questions or needs_table:
            return
        if others := _others(session, endpoint, own.node, own.seat):
            chosen = [session.witness] if session.witness in others else others
            self._questions[endpoint] = yield from send_ahead(session, GET_ERA, chosen)

    def confirm(self, attempted: Attempted) -> Flow[Witness | None]:
        """Return if a proof may be signed for this answer; None if nobody else has answered.

        Raises:
            OvertakenError: the other data center has a later era of the same registration.
            Superseded: it has a later registration, or none any more.
            Tampered: it has an earlier era, or another registration in this one.
            RollbackDetected: its answer contradicts a receipt.
            Unavailable: a witness has differed, and none answers now.

        """
        session = self._session
        try:
            witness = (yield from self._applied(attempted)) or (yield from self._read(attempted))
        except (Tampered, RollbackDetected):
            yield from self._dispute()
            raise
        if witness is None:
            if self._disputed:
                raise session.unavailable(
                    "has no second data center that confirms the era, after one has named another;"
                    " no proof was signed"
                )
        elif not _agree(attempted, witness):
            yield from self._dispute()
            raise _difference(session, attempted, witness)
        return witness

    def _applied(self, attempted: Attempted) -> Flow[Witness | None]:
        """An independent witness that has applied the attempt's era, unless any has differed."""
        session = self._session
        session.witness = None
        answers: list[Checked[EraAnswer]] = []
        for question in self._questions.values():
            replies: list[Reply] = yield Join(question.handle)
            for reply in replies:
                if isinstance(reply, Answer) and reply.status != 200:
                    # A refusal is not recorded, because the node may still read the record.
                    if reply.status == 404 and self._ask_first is None:  # an earlier release
                        self._ask_first = reply.endpoint
                elif (
                    isinstance(answer := session.record_reply(reply, GET_ERA), Answer)
                    and answer.cluster_id == session.cluster_id
                    and answer.node != attempted.node
                ):
                    answers.append(session.check(answer, EraAnswer, None, None))
        for each in answers:
            if not _agree(attempted, each):  # it may only be behind
                self._ask_first = each.endpoint
                yield from self._dispute()
                return None
        witness = next((each for each in answers if each.is_independent_of(attempted)), None)
        session.witness = None if witness is None else witness.endpoint
        return witness

    def _dispute(self) -> Flow[None]:
        """Remember a difference, also for a later call that continues the attempt."""
        session, attempt = self._session, self._session.state.attempt
        if attempt is not None and not attempt.disputed:
            session.update(attempt=msgspec.structs.replace(attempt, charged="yes", disputed=True))
            yield from session.save("The guess was counted, and no proof was signed")

    def _read(self, attempted: Attempted) -> Flow[Witness | None]:
        """The record at another data center. Refusals are ignored: they do not show the era.

        A claim that the key was replaced ends the attempt, and costs its guess. So it counts only
        if a further data center makes it too, or if none answers.
        """
        session, receipt = self._session, self._session.state.receipt
        asked: set[int] = set()
        claim: Witness | None = None
        for _ in range(ROUNDS):
            if (send := self._next(attempted, asked)) is None:
                break
            replies: list[Reply] = yield send
            for reply in replies:
                answer = session.record_reply(reply, send.request)
                if answer is None or isinstance(answer, Refusal):
                    asked.add(reply.endpoint)
                    continue
                if send.request is GET_INFO:
                    session.learn(answer)
                    continue
                record = session.check(answer, RecordAnswer, None, receipt)
                if not all(record.is_independent_of(x) for x in (attempted, claim) if x):
                    continue
                if claim is not None or not _was_replaced(attempted, record):
                    return record
                claim = record
                # This answer has cancelled the slower requests, so those nodes are asked again.
                asked -= set(send.endpoints) - {each.endpoint for each in replies}
                session.ask_last(record.endpoint)
                yield from self._dispute()
        return claim

    def _next(self, attempted: Attempted, asked: set[int]) -> Send | None:
        """Ask the earlier witness or the nearest known node, then the others, then unknown ones."""
        session = self._session
        others = _others(session, attempted.endpoint, attempted.node, attempted.seat, asked)
        if self._ask_first in others:
            others = [self._ask_first]
        endpoints = session.endpoints
        unknown = [i for i in others if None in {endpoints[i].node, endpoints[i].seat}]
        known = [i for i in others if i not in unknown]
        only_the_suspect = self._disputed and known == session.order[-1:]
        if unknown and (not known or only_the_suspect):
            return Send(GET_INFO, tuple(unknown))
        chosen = known if asked else known[:1]
        asked.update(chosen)
        return Send(GET_RECORD, tuple(chosen)) if chosen else None


def _others(
    session: Session, endpoint: int, node: int | None, seat: int | None, asked: Collection[int] = ()
) -> list[int]:
    """The trusted endpoints, without those known to be of this node or seat.

    `Retry-After` does not count here: a node that cannot take an attempt may still know the era.
    """
    return [
        index
        for index in session.order
        if index != endpoint
        and not session.endpoints[index].distrusted
        and index not in asked
        and (node is None or session.endpoints[index].node != node)
        and (seat is None or session.endpoints[index].seat != seat)
    ]


def _agree(attempted: Attempted, witness: Witness) -> bool:
    ours, theirs = attempted.value, witness.value
    return (theirs.era, theirs.registration_id) == (ours.era, ours.registration_id)


def _was_replaced(attempted: Attempted, witness: Witness) -> bool:
    ours, theirs = attempted.value, witness.value
    return bool(theirs.era > ours.era and theirs.registration_id != ours.registration_id)


def _difference(session: Session, attempted: Attempted, witness: Witness) -> Exception:
    """The error for a record that was read after the attempt's answer, and differs from it."""
    one, other = session.name_of(attempted.endpoint), session.name_of(witness.endpoint)
    if _was_replaced(attempted, witness):
        return Superseded(
            f"{other} has seen the key replaced or removed since {one} answered."
            " Next: type the password again",
            charged="yes",
        )
    if witness.value.era > attempted.value.era:  # another device proved the password
        session.ask_last(witness.endpoint)  # or the witness lies
        return OvertakenError()
    # One of the two nodes lies, and the client cannot know which: ask other nodes first from now.
    session.ask_last(attempted.endpoint)
    session.ask_last(witness.endpoint)
    return Tampered(
        f"{one} and {other} disagree on the era or the registration of this record; no proof"
        " was signed. Try again through other endpoints, and tell the vault's operator",
        charged="yes",
    )


def seat_is_certain(session: Session, attempted: Attempted, witness: Witness | None) -> bool:
    """Whether the data center of the answering node is certified, pinned, or confirmed."""
    if attempted.certified:
        return True
    pinned = session.endpoints[attempted.endpoint].endpoint
    if pinned.node == attempted.node and pinned.seat == attempted.seat is not None:
        return True
    info = None if witness is None else session.endpoints[witness.endpoint].info
    return info is not None and any(
        (row.id, row.seat) == (attempted.node, attempted.seat) for row in info.nodes
    )
