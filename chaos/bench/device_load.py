"""Makes the calls of new devices: each has its own SDK client, and so its own connections.

`chaos.bench.devices` runs this file with the SDK of any build, so it uses only released names. It
reads one order on each line, and answers with one line; both are JSON. It leaves out Argon2id,
which costs the device and not the vault.
"""

import asyncio
import itertools
import json
import sys
import time
from collections import Counter

from quorumvault import AsyncVault, VaultError

PASSWORD = b"correct horse battery staple"
KEY = b"\x5a" * 32
"""Both are those of `chaos.bench.load`, which registers the accounts that are recovered."""


class NewState:
    """The `StateStore` of a new device. Without one, the SDK would read the record once more."""

    def __init__(self) -> None:
        self._state: bytes | None = None

    def acquire(self) -> bool:
        """No other call uses this state."""
        return True

    def load(self) -> bytes | None:
        """The last saved value."""
        return self._state

    def save(self, state: bytes, /) -> None:
        """Keep the value in memory, so that the devices do not share the nodes' disk."""
        self._state = state

    def release(self) -> None:
        """There is no lock to give up."""


class Devices:
    """The calls of one order, which takes its accounts in turn."""

    def __init__(self, file: str, call: str, accounts: list[str], seconds: float) -> None:
        self._file, self._call, self._accounts = file, call, itertools.cycle(accounts)
        self._began = time.monotonic()
        self._until = self._began + seconds
        self.started = 0
        self.ended_s: list[float] = []
        """When each call succeeded, from the start of the order."""
        self.failures: Counter[str] = Counter()
        self.late_s = 0.0
        """The longest time by which this process was behind its rate."""

    async def _one_call(self) -> None:
        self.started += 1
        try:
            async with AsyncVault.from_connection(
                self._file, next(self._accounts), state_file=NewState(), hazmat_identity_ksf=True
            ) as vault:
                if self._call == "register":
                    await vault.register(PASSWORD, KEY)
                elif await vault.recover(PASSWORD) != KEY:
                    raise VaultError("the account has another key")  # noqa: TRY301
        except VaultError as error:
            self.failures[type(error).__name__] += 1
        else:
            self.ended_s.append(time.monotonic() - self._began)

    async def in_turn(self, at_once: int) -> None:
        """Begin a call whenever one ends; those that are under way at the end may finish."""

        async def repeat() -> None:
            while time.monotonic() < self._until:
                await self._one_call()

        await asyncio.gather(*(repeat() for _ in range(at_once)))

    async def at_rate(self, per_second: float) -> None:
        """Begin calls on time, however many are under way; those are cancelled at the end."""
        calls: list[asyncio.Task[None]] = []
        while (now := time.monotonic()) < self._until:
            self.late_s = max(self.late_s, now - self._began - len(calls) / per_second)
            due = int((now - self._began) * per_second) + 1
            calls += [asyncio.create_task(self._one_call()) for _ in range(due - len(calls))]
            await asyncio.sleep(self._began + due / per_second - now)
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)
        for call in calls:
            if not call.cancelled():
                call.result()


if __name__ == "__main__":
    for order in map(json.loads, sys.stdin):
        devices = Devices(order["file"], order["call"], order["accounts"], order["seconds"])
        rate = order["per_second"]
        asyncio.run(devices.at_rate(rate) if rate else devices.in_turn(order["at_once"]))
        names = ("started", "ended_s", "failures", "late_s")
        result = {name: getattr(devices, name) for name in names}
        print(json.dumps(result), flush=True)  # noqa: T201
