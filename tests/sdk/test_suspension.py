"""A process that was suspended past its deadline blames the time, not the open step."""

from __future__ import annotations

import threading
import time

import pytest

from quorumvault import AsyncVault, Unavailable
from quorumvault._io.runner import Runner
from quorumvault._io.state_file import StateFile
from tests.support.sdk.rust_core import RustCore
from tests.support.sdk.served_vault import open_vault
from tests.support.sdk.story import KEY, RIGHT, Story


class SuspendedCore(RustCore):
    """Sleeps for an hour during one of its waits. Its timers fire first when it wakes up."""

    def __init__(self, client, waits_before: int) -> None:
        super().__init__(client)
        self.waits_before = waits_before

    def _finish_one(self):
        self.waits_before -= 1
        if self.waits_before == -1:
            self.client.now += 3600
            for each in self.running:
                if each.effect["type"] == "sleep":
                    each.ends_at = -1
        return super()._finish_one()


def test_the_core_reports_a_timeout_whenever_it_is_suspended():
    start = Story.with_guesses(1, new_phone=True)
    for waits_before in range(100):
        story = start.copy()
        core = SuspendedCore(story.phone, waits_before)
        try:
            end = core.recover(RIGHT)
        except Unavailable as error:
            end = error
        if end != KEY:
            assert end.reason == "timeout"
            assert "did not finish" not in str(end)
            assert story.phone.recover() == KEY
        if core.waits_before >= 0:
            break


async def test_python_lets_a_storage_finish_that_was_slow_only_during_a_suspension(
    served, monkeypatch
):
    """The timer of the first read fires an hour late, and before that read has ended."""
    awake, skipped_s, read = threading.Event(), [], StateFile.read
    wait = Runner._wait

    async def suspend_once(runner, seconds):
        if skipped_s:
            awake.set()
        else:
            skipped_s.append(3600)
            seconds = 0
        await wait(runner, seconds)

    monkeypatch.setattr(StateFile, "read", lambda file: awake.wait() and read(file))
    monkeypatch.setattr(Runner, "_wait", suspend_once)
    monkeypatch.setattr(Runner, "_now", lambda _: time.monotonic() + sum(skipped_s))
    async with open_vault(served, kind=AsyncVault, state_file=served.folder / "state") as vault:
        with pytest.raises(Unavailable) as caught:
            await vault.status()
    assert caught.value.reason == "timeout"
