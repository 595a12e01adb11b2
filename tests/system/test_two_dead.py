"""Two of five nodes are killed under load, then three (I1, I2, I4, I5, I9, I12)."""

from __future__ import annotations

import asyncio
import sys
import time
from typing import TYPE_CHECKING

import pytest

from chaos.clients.client import Client, Endpoints
from tests.support.system.background_load import Load
from tests.support.system.judgement import judge

if TYPE_CHECKING:
    import random

    from tests.support.system.harness import Vault5

pytestmark = [pytest.mark.system, pytest.mark.timeout(1800)]

SERVED_AGAIN_S = 30.0
"""An upper bound; an election takes about two seconds on an idle machine."""


@pytest.mark.parametrize("kills", [1, pytest.param(3, marks=pytest.mark.search)])
async def test_with_any_two_nodes_killed_all_clients_are_served_and_no_count_is_lost(
    killable_vault: Vault5, seeded: random.Random, kills: int
) -> None:
    """The simulator does thousands of kills; here processes, disks and sockets are real."""
    vault = killable_vault
    async with (
        await Endpoints.connect(vault.connection_file) as endpoints,
        Load(endpoints, 6, seeded, "two-dead") as load,
    ):
        await load.start()
        for kill in range(kills):
            await load.progress(seeded.randrange(1, 30), SERVED_AGAIN_S)
            victims = seeded.sample(vault.ids, 2)
            began = time.monotonic()
            await asyncio.to_thread(vault.kill, *victims)
            await load.everybody(SERVED_AGAIN_S)
            seconds = time.monotonic() - began
            sys.stdout.write(f"{kill}: killed {victims}, all served after {seconds:.2f} s\n")
            await asyncio.to_thread(vault.restart, *victims)
        await load.stop()
        await judge(vault, load.clients)


@pytest.mark.gate
async def test_with_three_nodes_killed_attempts_get_503_and_the_right_charged_field(
    killable_vault: Vault5, seeded: random.Random
) -> None:
    vault = killable_vault
    async with (
        await Endpoints.connect(vault.connection_file) as endpoints,
        Load(endpoints, 4, seeded, "three-dead") as load,
    ):
        await load.start()
        clients = [
            Client(endpoints, 100 + number, load.history, seeded, f"attempts-{number}")
            for number in range(12)
        ]
        for client in clients:
            await client.register(b"right")
        await load.progress(seeded.randrange(1, 20), SERVED_AGAIN_S)
        victims = seeded.sample(vault.ids, 3)
        left = [node for node in vault.ids if node not in victims]
        guesses = {client.number: client.guess(b"right") for client in clients}
        # The nodes are killed during attempts: some get an answer, some a 503, some a connection
        # reset.
        pending = [
            asyncio.create_task(each.attempt(seeded.choice(vault.ids), guesses[each.number]))
            for each in clients
        ]
        early = asyncio.as_completed(pending)
        for _ in range(seeded.randrange(len(pending) // 2)):
            await next(early)
        await asyncio.to_thread(vault.kill, *victims)
        during = await asyncio.gather(*pending)
        assert {reply.status for reply in during} <= {0, 200, 503}
        after = await asyncio.gather(
            *(each.attempt(seeded.choice(left), guesses[each.number]) for each in clients)
        )
        assert {reply.status for reply in after} == {503}
        for name, replies in (("during", during), ("after", after)):
            charged = sorted(reply.charged or "answered" for reply in replies)
            sys.stdout.write(f"{name} the kill of {victims}: {charged}\n")
        await asyncio.to_thread(vault.restart, *victims)
        await load.everybody(SERVED_AGAIN_S)
        for client in clients:
            answer = await client.answered(guesses[client.number])
            export_key = guesses[client.number].opens(answer)
            assert export_key is not None
            await client.prove(guesses[client.number], answer, export_key)
        await load.stop()
        await judge(vault, [*load.clients, *clients])
