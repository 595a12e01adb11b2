"""One round of `quorumvault probe`: the whole life of a key through every node, timed and checked.

Status, guesses and deletion go to one node alone; a registration needs three data centers, so it
may also use any others that answer. A node's round has one wrong guess, and ends by deleting the
record. So a probe cannot lock its account (I1), whatever fails.

The exporter keeps its key and only recovers it, so that it does not fill the audit trail and the
backups with deletions. It registers a new key after a failed recovery, which may have cost a guess.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from contextlib import suppress
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from quorumvault.cli.exits import Exit
from quorumvault.cli.vault_errors import exit_code
from quorumvault.errors import Unavailable, VaultError, WrongPassword
from quorumvault.vault import AsyncVault

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from quorumvault._session import Endpoint
    from quorumvault.connection import ConnectionFile

SEATS: Final = 3
"""Data centers that a registration needs."""
CLEANUP_S: Final = 10.0
"""Time limit for the last deletion, even after Ctrl-C."""

_SHORT: Final = {
    "unreachable": "does not answer",
    "timeout": "did not answer in time",
    "no-quorum": "has no quorum",
    "hsm-unavailable": "finds fewer than three working HSMs",
    "ledger-full": "finds a ledger full",
    "draining": "is drained",
    "busy": "is busy",
}


class ProbeStep(StrEnum):
    """The steps, in their order."""

    LOOK = "look"
    REGISTER = "register"
    WRONG = "wrong guess"
    RIGHT = "right guess"
    DELETE = "delete"


class WrongAnswer(Exception):  # noqa: N818 - a result, not a fault of this program
    """The vault gave an incorrect answer."""


@dataclass
class ProbeResult:
    """The result of one node."""

    node: int
    dc: str
    times_ms: dict[ProbeStep, float] = field(default_factory=dict)
    """The times of the successful steps."""
    failed: ProbeStep | None = None
    why: str = ""
    detail: str = ""
    code: Exit = Exit.OK

    @property
    def well(self) -> bool:
        """Every step succeeded."""
        return self.failed is None

    def fail(self, step: ProbeStep, error: VaultError | WrongAnswer) -> None:
        """Record the error that ended this node's round."""
        self.failed, self.detail = step, str(error)
        if isinstance(error, WrongAnswer):
            self.why, self.code = f"WRONG ANSWER: {error}", Exit.UNEXPECTED
        else:
            self.code = exit_code(error)
            short = _SHORT.get(error.reason) if isinstance(error, Unavailable) else None
            self.why = short or str(error)


def verdict(codes: Sequence[Exit]) -> Exit:
    """The exit code for all results: 1 if any answer was wrong, 4 if only some nodes failed."""
    bad = [code for code in codes if code is not Exit.OK]
    if not bad:
        return Exit.OK
    if Exit.UNEXPECTED in bad:
        return Exit.UNEXPECTED
    if len(bad) < len(codes):
        return Exit.DEGRADED
    return Exit.NO_QUORUM if Exit.NO_QUORUM in bad else max(bad, key=bad.count)


class Probe:
    """The probe's account at one vault."""

    def __init__(
        self, connection: ConnectionFile, account: str, timeout_s: float, node: int | None = None
    ) -> None:
        """With `node`, only that node is probed."""
        self._node = node
        self._kept: tuple[bytes, bytes] | None = None
        """Password and key of a registration whose last recovery succeeded."""
        self.connection = connection
        self.account = account
        self._timeout_s = timeout_s
        self._may_exist = False
        """Whether the account may still have a record."""

    def _vault(self, *endpoints: Endpoint, timeout_s: float | None = None) -> AsyncVault:
        return AsyncVault(
            endpoints,
            ca_file=self.connection.ca_file,
            token=lambda: self.connection.token(self.account),
            state_file=None,
            cluster_id=self.connection.cluster_id,
            timeout_s=timeout_s or self._timeout_s,
            hazmat_identity_ksf=True,  # measures the vault, not Argon2id; the key is random
        )

    async def round(self, *, keep_key: bool = False) -> AsyncIterator[ProbeResult]:
        """Probe one node after the other; with `keep_key`, by a recovery alone."""
        endpoints = self.connection.endpoints
        results = [ProbeResult(each.node or 0, each.dc or "") for each in endpoints]
        vaults = [self._vault(each) for each in endpoints]
        try:
            # Ask all nodes at the same time, so that all dead ones together cost one timeout.
            limits = await asyncio.gather(*map(self._look, vaults, results))
            answering = [e for e, each in zip(endpoints, results, strict=True) if each.well]
            for at, result in enumerate(results):
                if self._node not in (None, result.node):
                    continue
                if result.well:
                    first = answering.index(endpoints[at])
                    nodes = [*answering[first:], *answering[:first]]
                    await self._through(vaults[at], nodes, result, limits[at], keep_key=keep_key)
                yield result
        finally:
            for vault in vaults:
                await vault.close()

    async def _look(self, vault: AsyncVault, result: ProbeResult) -> int:
        """Read the status, and return the limit of guesses."""
        began = time.monotonic()
        try:
            seen = await vault.status()
        except VaultError as error:
            result.fail(ProbeStep.LOOK, error)
            return 0
        result.times_ms[ProbeStep.LOOK] = _ms(began)
        return seen.limit

    async def _through(
        self,
        vault: AsyncVault,
        nodes: list[Endpoint],
        result: ProbeResult,
        limit: int,
        *,
        keep_key: bool,
    ) -> None:
        """The other steps through one node; the first failure ends them."""
        kept, self._kept = self._kept, None
        password, key = kept or (secrets.token_bytes(16), secrets.token_bytes(32))
        steps = [ProbeStep.REGISTER, ProbeStep.WRONG, ProbeStep.RIGHT, ProbeStep.DELETE]
        if keep_key:
            steps = [ProbeStep.RIGHT] if kept else [ProbeStep.REGISTER, ProbeStep.RIGHT]
        for step in steps:
            began = time.monotonic()
            try:
                match step:
                    case ProbeStep.REGISTER:
                        self._may_exist = True
                        await self._register(nodes, password, key)
                    case ProbeStep.WRONG:
                        await _guess_wrong(vault, limit)
                    case ProbeStep.RIGHT:
                        await _guess_right(vault, password, key)
                    case _:
                        await vault.delete()
                        self._may_exist = False
            except (VaultError, WrongAnswer) as error:
                result.fail(step, error)
                return
            result.times_ms[step] = _ms(began)
        if keep_key:
            self._kept = password, key

    async def _register(self, nodes: list[Endpoint], password: bytes, key: bytes) -> None:
        if len(nodes) < SEATS:
            raise Unavailable(
                f"{len(nodes)} data centers answer, and a registration needs {SEATS}",
                reason="no-quorum",
                charged="no",
            )
        phone = self._vault(*nodes)
        try:
            await phone.register(password, key, replace=True)
        finally:
            await phone.close()

    async def clean(self) -> str | None:
        """Delete the record that a failed round may have left; returns the error, or None."""
        if not self._may_exist:
            return None
        phone = self._vault(*self.connection.endpoints, timeout_s=CLEANUP_S)
        try:
            await phone.delete()
        except VaultError as error:
            return str(error)
        finally:
            with suppress(asyncio.CancelledError):
                await phone.close()
        self._may_exist = False
        return None


async def _guess_wrong(vault: AsyncVault, limit: int) -> None:
    """Check that one wrong guess is counted once."""
    try:
        await vault.recover(secrets.token_bytes(16))
    except WrongPassword as wrong:
        if wrong.remaining != limit - 1:
            raise WrongAnswer(
                f"{wrong.remaining} guesses are left after the first wrong one of {limit}"
            ) from wrong
        return
    raise WrongAnswer("a wrong password was accepted")


async def _guess_right(vault: AsyncVault, password: bytes, key: bytes) -> None:
    if await vault.recover(password) != key:
        raise WrongAnswer("the recovered key differs from the registered one")


def _ms(began: float) -> float:
    return round((time.monotonic() - began) * 1000, 1)
