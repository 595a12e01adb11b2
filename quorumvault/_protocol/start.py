"""The start of a registration: three data centers evaluate the blinded password.

Whoever chooses the OPRF key of a registration can guess its password offline, so the client must
know that the evaluation is the vault's. A client with the seats' signing keys computes it again
from three signed shares (docs/spec/crypto.md, Signed shares). A client without them can only
compare the answers of three data centers, and relies on TLS to tell it who gave them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from msgspec import UNSET

from quorumvault._protocol.failover import SeatPoll, ask_seats
from quorumvault._protocol.nodes import Checked
from quorumvault._protocol.session import log
from quorumvault._protocol.wire import decode_answer
from quorumvault.errors import Conflict, Tampered
from quorumvault_engines._engines import signed_share_flaw, signed_shares_agreeing
from quorumvault_engines.api import RegistrationStartAnswer
from quorumvault_engines.identifiers import registration_id

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault._protocol.effect import Answer, Flow, Request
    from quorumvault._protocol.round import Round
    from quorumvault._protocol.session import Session
    from quorumvault_engines.api import RegistrationStartBody

THRESHOLD_SEATS: Final = 3
"""Data centers that start and compare a registration: one honest one exposes two that lie."""

FURTHER_ROUNDS: Final = 2
"""Rounds in which a further data center is sought."""

Start: TypeAlias = Checked[RegistrationStartAnswer]


def start(
    session: Session, body: RegistrationStartBody, request: Request, ahead: Round | None
) -> Flow[list[Start]]:
    """The equal answers of three data centers; they are asked once more if the era has changed.

    Raises:
        Tampered: no three data centers agree.
        Conflict: the record keeps changing.

    """
    for sent in (ahead, None):
        if session.signing_keys is None:
            starts = yield from _compared(session, body, request, sent)
        else:
            shares = _SignedShares(session, session.signing_keys, body)
            starts = yield from _signed(session, shares, request, sent)
        if starts is not None:
            return starts
    raise Conflict("the record kept changing while the registration started; try again")


def preview(
    session: Session, body: RegistrationStartBody, answer: Answer
) -> RegistrationStartAnswer | None:
    """One node's answer, if it is plausible. It may decide only which work begins early."""
    who = session.name_of(answer.endpoint)
    try:
        value = decode_answer(RegistrationStartAnswer, answer.body, who)
        _check(session, body, value, who)
    except Tampered:  # `start` reports it
        return None
    return value


def _check(
    session: Session, body: RegistrationStartBody, answer: RegistrationStartAnswer, who: str
) -> None:
    expected = registration_id(answer.record_id, answer.era, body.request, body.proof_key)
    if answer.registration_id != expected:
        raise Tampered(f"{who} gave a registration id that does not match the request")
    if answer.response[32:] != session.opaque_public_key:
        raise Tampered(f"{who} answered with another OPAQUE public key")


def _compared(
    session: Session, body: RegistrationStartBody, request: Request, ahead: Round | None
) -> Flow[list[Start] | None]:
    """Without signing keys, the first three answers must agree. None if their eras differ."""
    check = partial(_check, session, body)
    starts = yield from ask_seats(
        session, request, RegistrationStartAnswer, check, seats=THRESHOLD_SEATS, ahead=ahead
    )
    if len({each.value.record_id for each in starts}) > 1:
        raise Tampered("three data centers name different records for this account")
    if len({each.value.era for each in starts}) > 1:
        return None
    if len({each.value.response for each in starts}) > 1:
        raise Tampered(
            "three data centers evaluated the same registration differently; nothing was registered"
        )
    return starts


def _signed(
    session: Session, shares: _SignedShares, request: Request, ahead: Round | None
) -> Flow[list[Start] | None]:
    """Ask three seats, and then others, until three agree. None if the eras differ."""
    poll = SeatPoll(session, request, shares.read, confirmed_by=2, ahead=ahead)
    retry_times = [each.retry_at for each in session.nodes]
    answered = len((yield from poll.ask(THRESHOLD_SEATS)))
    while (agreeing := shares.agreeing()) is None and answered < len(shares.keys):
        wanted = answered + 1
        answered = len((yield from poll.ask(wanted, rounds=FURTHER_ROUNDS)))
        if answered < wanted:
            # A node that was busy may yet answer, so it is worth the rest of the call's time.
            was_any_busy = retry_times != [each.retry_at for each in session.nodes]
            if shares.eras_differ() or not was_any_busy:
                break
            answered = len((yield from poll.ask(wanted)))
    if agreeing is not None:
        for each in shares.starts:
            if each not in agreeing:
                name = session.name_of(each.endpoint)
                shares.leave_out(each.endpoint, f"{name} disagrees with three other data centers")
        return agreeing
    if shares.eras_differ():
        return None
    if len(shares.starts) >= THRESHOLD_SEATS:
        shares.flaws.append(
            "The signed shares do not combine to the evaluation that came with them"
        )
    raise Tampered(
        "no three data centers proved the same start of the registration; nothing was registered."
        f" {'. '.join(shares.flaws)}"
    )


@dataclass(slots=True)
class _SignedShares:
    """The answers to one start. A wrong answer is not counted, so one liar cannot stop the call."""

    session: Session
    keys: Sequence[bytes]
    body: RegistrationStartBody
    starts: list[Start] = field(default_factory=list)
    flaws: list[str] = field(default_factory=list)

    def read(self, answer: Answer) -> None:
        """Add an answer to `starts`, or what is wrong with it to `flaws`."""
        check = partial(_check, self.session, self.body)
        try:
            start = self.session.check(answer, RegistrationStartAnswer, check)
            self._check_share(start)
        except Tampered as error:
            self.leave_out(answer.endpoint, str(error))
        else:
            self.starts.append(start)

    def leave_out(self, endpoint: int, flaw: str) -> None:
        """Report what is wrong with a node's answer, and ask that node last from now on."""
        log.warning("%s", flaw)
        self.flaws.append(flaw)
        self.session.nodes.ask_last(endpoint)

    def eras_differ(self) -> bool:
        """Whether enough answers count, and the record has changed between them."""
        eras = {each.value.era for each in self.starts}
        return len(self.starts) >= THRESHOLD_SEATS and len(eras) > 1

    def _check_share(self, start: Start) -> None:
        own = start.value.share
        flaw = signed_share_flaw(
            self.keys,
            self.session.cluster_id.bytes,
            start.value.registration_id,
            start.seat or 0,
            self.body.request,
            None if own is UNSET else (own.element, own.point, own.proof, own.signature),
        )
        if flaw is not None:
            raise Tampered(f"{self.session.name_of(start.endpoint)} {flaw}")

    def agreeing(self) -> list[Start] | None:
        """Three equal answers whose shares combine to their evaluation, if there are such."""
        answers = [
            (each.seat or 0, own.element, each.value.registration_id, each.value.response)
            for each in self.starts
            if (own := each.value.share) is not UNSET
        ]
        positions = signed_shares_agreeing(answers)
        return None if positions is None else [self.starts[each] for each in positions]
