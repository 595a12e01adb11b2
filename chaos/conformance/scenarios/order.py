"""Checks that a client must keep when it overlaps requests to save round trips.

A client that sends one request after the other passes too.
"""

from __future__ import annotations

import os
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.trial import OTHER_PASSWORD, Trial
from chaos.conformance.vault import SEATS

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group()

START_HELD_S: Final = 2.0
"""How long the nodes delay their answers to the first request of a registration, so that the
client's simultaneous requests are answered first."""


@SCENARIOS.add(
    "overtaken-status",
    "Another device registers after any read that overlaps the start, but before the start.",
    "A read that was sent before the start was answered counts only if both name the same era.",
    "registration",
)
def _overtaken_status(trial: Trial) -> None:
    empty = trial.vault.serve(1, "GET", "/v1/record", None, f"Bearer {trial.vault.tokens[0]}")
    held_until: list[float] = []

    def overtake(call: Call, answer: Answer) -> Reply | None:
        if call.step == "start" and not held_until:
            trial.other.register(OTHER_PASSWORD.encode(), os.urandom(32))
            held_until.append(time.monotonic() + START_HELD_S)
        if not held_until or time.monotonic() >= held_until[0]:
            return answer()
        delay_s = START_HELD_S if call.step == "start" else 0
        return empty if call.step == "record" else replace(answer(), delay_s=delay_s)

    trial.vault.interfere = overtake
    trial.task("register", "already-registered", "conflict", never="put")


@SCENARIOS.add(
    "content-of-one-node",
    "Only one node reports the `content` of the pending registration.",
    "Send the activation only after two data centers have shown your `content`.",
    "registration",
)
def _content_of_one_node(trial: Trial) -> None:
    def lose_hsms(call: Call, answer: Answer) -> Reply:
        trial.vault.interfere, trial.vault.hsm_unavailable = None, set(SEATS) - {call.node}
        return answer()

    trial.vault.two_step = set(SEATS)
    trial.fault("put", lose_hsms)
    trial.task("register", "unavailable", never="activation")


def _other_content(step: str, trial: Trial) -> None:
    asked: list[int] = []

    def differ(call: Call, answer: Answer) -> Reply:
        if call.step == step:
            asked.append(call.node)
        reply, other = answer(), {"content": bytes(32)}
        if not asked or call.node == asked[0]:
            return reply
        pending = reply.json().get("pending")
        return reply.but(pending=pending | other) if pending else reply.but(**other)

    trial.vault.two_step = set(SEATS)
    trial.vault.interfere = differ
    trial.task("register", "tampered", never="activation" if step == "put" else "")


for _step in ("put", "activation"):
    SCENARIOS.add(
        f"content-after-{_step}",
        f"From the {_step} on, all nodes but the first one that gets it show another `content`.",
        "Compare `content` at three data centers, in these answers or with GET /v1/record.",
        "registration",
    )(partial(_other_content, _step))
