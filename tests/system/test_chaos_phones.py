"""A phone of a chaos run undoes deletions, and a purge at any step causes no false violation."""

from __future__ import annotations

import asyncio
import random

import pytest

from chaos import witness
from chaos.checkers import FinalState, judge
from chaos.clients.client import Endpoints
from chaos.clients.phone import Phone
from chaos.history import OperationHistory
from quorumvault.testing import LocalVault

pytestmark = pytest.mark.system

UNDO_S = 10


class LatePhone(Phone):
    """Waits for the purge before its first request of one kind after a deletion."""

    waits_before = None

    async def send(self, node, op, method, path, body=None, **facts):
        if self.awaits_purge and (op, method) == self.waits_before:
            while "deleted" in (await self.look(None)).body:  # noqa: ASYNC110 - it polls the vault
                await asyncio.sleep(0.2)
        return await super().send(node, op, method, path, body, **facts)


async def course(vault, history, number, waits_before, *, undo):
    """Return the refusals that the phone met, and the guesses that it has left at the end."""
    phone = LatePhone(vault, number, history, random.Random(number), f"phone-{number}")
    await phone.register(b"right")
    await phone.answered(phone.guess(b"wrong"))
    phone.waits_before = waits_before
    await phone.delete(undo=undo)
    left = (await phone.observe())["guesses_remaining"]
    await phone.login()
    assert not phone.expect.broken
    final = {"stale", "not-registered"}
    return {each.code for each in history.events if each.client == number} & final, left


async def courses(connection_file, history):
    async with await Endpoints.connect(connection_file) as vault:
        vault.scope += " vault:undo"
        return await asyncio.gather(
            course(vault, history, 0, None, undo=True),
            course(vault, history, 1, ("undo", "POST"), undo=True),
            course(vault, history, 2, ("register", "PUT"), undo=False),
            course(vault, history, 3, ("activate", "POST"), undo=False),
        )


def test_a_phone_undoes_a_deletion_and_expects_the_purge_at_any_step():
    history = OperationHistory()
    with LocalVault(undo_s=UNDO_S, wan="none", shards=1) as vault:
        seen = asyncio.run(courses(vault.connection_file, history))
    assert seen == [(set(), 9), ({"not-registered"}, 10), ({"stale"}, 10), (set(), 10)]
    assert not judge(history.events, witness.gathered(()), FinalState(), 10, finalized=True)
