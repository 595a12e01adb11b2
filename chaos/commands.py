"""The commands with which a test injects faults, queries a running vault, and runs a load."""

from __future__ import annotations

import asyncio
import random
import time
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos import notation
from chaos.driver import DriverError
from quorumvault_admin.client import AdminClient
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from chaos.driver import CommandedDriver
    from chaos.load import Load
    from chaos.trails import TrailScope
    from node.monitoring.verdict import Overview
    from quorumvault._load_report import LoadReport

WAIT_S: Final = 120.0
"""How long a vault may take to become healthy, or to elect a leader."""
POLL_S: Final = 0.2


class Commands:
    """The commands for one vault. They raise InputError, FaultRefusedError and DriverError.

    Args:
        driver: it must be started before the first command.
        is_ours: False for a vault that somebody else has set up. Such a vault may have warnings
            that no healing ends, such as an issuer that cannot be reached.
        has_sign_in_limits: whether the tenant limits the guesses of each sign-in. Such limits
            would block the users of a load.
    """

    def __init__(
        self, driver: CommandedDriver, *, is_ours: bool = True, has_sign_in_limits: bool = False
    ) -> None:
        self.driver = driver
        self._is_ours = is_ours
        self._has_sign_in_limits = has_sign_in_limits
        self._trail_scope: TrailScope | None = None
        self._load: Load | None = None

    @property
    def is_reusable(self) -> bool:
        """Whether no fault has changed the vault permanently, so that healing restores it fully."""
        return not any(each.fault.is_permanent for each in self.driver.faults.injected)

    async def ignore_earlier_audit_lines(self) -> None:
        """Let loads judge only the lines that the nodes write from now on."""
        from chaos.trails import TrailScope  # noqa: PLC0415 - slow to import

        file = self.driver.connection_file
        self._trail_scope = await asyncio.to_thread(TrailScope.from_now, file)

    async def inject(self, words: Sequence[str]) -> str:
        """Inject the faults that these words name, and describe their effects."""
        faults = notation.parse(words, self.driver.nodes)
        if isinstance(faults[0], f.Replace):  # An operator replaces one node at a time.
            return "\n".join([await self._inject(each) for each in faults])
        results = await asyncio.gather(*map(self._inject, faults), return_exceptions=True)
        for each in results:
            if isinstance(each, BaseException):
                raise each
        return "\n".join(map(str, results))

    async def _inject(self, fault: f.Fault) -> str:
        self.driver.require(fault)
        load = self._load
        return await (self._apply(fault) if load is None else load.run.record(fault, self._apply))

    async def _apply(self, fault: f.Fault) -> str:
        if isinstance(fault, f.Heal):
            await self.driver.heal(WAIT_S)
            return f"heal: {await self.until_healthy()}"
        seen = await self.driver.apply(fault)
        if isinstance(fault, f.Start):  # A schedule goes on at once, but a test relies on it.
            await self.driver.until_listening(fault.node)
        return f"{notation.spell(fault)}: {seen}"

    async def _until(self, holds: Callable[[Overview], object], what: str) -> Overview:
        deadline = time.monotonic() + WAIT_S
        while True:
            client = AdminClient.from_connection(self.driver.connection_file)
            overview, _ = await asyncio.to_thread(client.overview)
            if holds(overview):
                return overview
            if time.monotonic() > deadline:
                why = "; ".join([overview.headline, *overview.why])
                raise DriverError(f"{what} after {WAIT_S:g} s: {why}")
            await asyncio.sleep(POLL_S)

    async def until_healthy(self) -> str:
        """Wait until all nodes are ready and the vault can lose any two of them.

        Return the headline of the vault's status.
        """

        def is_healthy(seen: Overview) -> bool:
            is_whole = seen.failures_tolerated == f.MAX_UNAVAILABLE and all(
                n.ready for n in seen.nodes
            )
            # All five nodes and the test share one machine, which may stay busy.
            is_well = seen.verdict == "healthy" or seen.is_overloaded or not self._is_ours
            return is_whole and is_well

        return (await self._until(is_healthy, "the vault is not healthy")).headline

    async def leader(self, words: Sequence[str]) -> int | None:
        """Return the node that leads the shard of the account named in `words`.

        The shard comes from a read of the account, which succeeds only if the shard has a working
        leader.
        """
        from chaos.clients.client import Client, Endpoints  # noqa: PLC0415 - slow to import
        from chaos.history import OperationHistory  # noqa: PLC0415
        from node.api.tokens import MAX_SUB_BYTES  # noqa: PLC0415

        if len(words) != 1 or not 1 <= len((account := words[0]).encode()) <= MAX_SUB_BYTES:
            raise InputError(f"name one account, with 1 to {MAX_SUB_BYTES} bytes")
        async with await Endpoints.connect(self.driver.connection_file, request_s=2) as vault:
            reply = await Client(vault, 0, OperationHistory(), random.SystemRandom(), account).look(
                None
            )
        shard: int = reply.body["receipt"]["shard"]

        def is_led(seen: Overview) -> bool:
            return bool(seen.shards) and seen.shards[shard].served

        return (await self._until(is_led, f"shard {shard} has no leader")).shards[shard].leader

    async def load(self, block: Callable[[], Awaitable[None]]) -> LoadReport:
        """Run the clients of a chaos run during `block`, heal the vault, and judge them."""
        from chaos.load import Load  # noqa: PLC0415 - the demo starts faster without it

        if self._has_sign_in_limits:
            raise InputError("the users of a load do not sign in: leave out the sign-in limits")
        if self._load is not None:
            raise InputError("a load is running already, and a vault takes one at a time")
        self._load = Load(self.driver, self._trail_scope)
        try:
            report = await self._load.go(block)
        finally:
            self._load = None
        if not report.violations:
            await self.until_healthy()
        return report
