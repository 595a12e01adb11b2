"""One round of the probe: it registers, recovers and deletes a key through every node.

Each step is timed, and its answer is checked. The status request, the guesses and the deletion go
only to the node that is probed. A registration needs three data centers, so it also uses other
nodes. Each registration gets at most one wrong guess, so the probe cannot lock its account (I1),
whatever fails.

A probe that runs as a Prometheus exporter keeps its key and only recovers it, so that it does not
fill the audit trail and the backups with deletions. It registers a new key after a failed recovery,
which may have cost a guess. Before registering, the probe checks that the vault still has the
probe's record. If that record is gone, users' keys may be gone too.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import secrets
import select
import signal
import socket
import time
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from quorumvault._internal import log, probe_token, proxy_for
from quorumvault.connection import (
    ConnectionFile,
    ConnectionFileError,
    TenantSigner,
    authority_of,
    load,
    load_as,
)
from quorumvault.errors import Unavailable, VaultError, WrongPassword
from quorumvault.vault import AsyncVault
from quorumvault_admin import address_check
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.probe import ISSUER
from quorumvault_engines.inputs import InputError
from quorumvault_engines.text import shell_word
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    import logging
    from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
    from pathlib import Path

    from quorumvault import Endpoint, RecordStatus

PREFIX: Final = "probe-"
"""The account's name must begin with this, because a probe must never delete a person's key."""
MAX_ACCOUNT_BYTES: Final = 255
SEATS: Final = 3
"""A registration needs this many data centers."""
CLEANUP_S: Final = 10.0
"""The time limit for the final deletion, which also runs after Ctrl-C."""

_SHORT: Final = {
    "unreachable": "does not answer",
    "timeout": "did not answer in time",
    "no-quorum": "has no quorum",
    "hsm-unavailable": "finds fewer than three working HSMs",
    "ledger-full": "finds a ledger full",
    "draining": "is drained",
    "busy": "is busy",
}
_CERTIFICATE_FAULTS: Final = {
    "certificate": "has a certificate for another name or from another CA",
    "certificate-dates": "has a certificate that has expired or is not valid yet",
}


class ProbeStep(StrEnum):
    """The steps with which the probe tests one node, in their order."""

    LOOK = "look"
    REGISTER = "register"
    WRONG = "wrong guess"
    RIGHT = "right guess"
    DELETE = "delete"


class WrongAnswer(Exception):  # noqa: N818 - a result, not a fault of this program
    """The vault gave an incorrect answer."""


class KeyGone(WrongAnswer):
    """The vault no longer has the key that the probe registered in an earlier round."""


@dataclass
class ProbeResult:
    """The result of probing one node: the time of each step, and the error if a step failed."""

    node: int
    dc: str
    times_ms: dict[ProbeStep, float] = field(default_factory=dict)
    """The times of the successful steps."""
    failed: ProbeStep | None = None
    error: VaultError | WrongAnswer | None = None
    """The error of the step that failed, or None if all steps succeeded."""
    proxied: bool = False
    addresses: list[address_check.AddressResult] = field(default_factory=list)
    """The result at each address of the node's name, if it has several."""

    @property
    def well(self) -> bool:
        """Whether every step succeeded."""
        return self.failed is None

    @property
    def why(self) -> str:
        """A short description of the failure, or an empty string."""
        if isinstance(self.error, WrongAnswer):
            return f"WRONG ANSWER: {self.error}"
        if isinstance(self.error, Unavailable) and self.error.obstacle in _CERTIFICATE_FAULTS:
            return _CERTIFICATE_FAULTS[self.error.obstacle]
        reason = self.error.reason if isinstance(self.error, Unavailable) else ""
        if self.proxied and reason in {"unreachable", "timeout"}:  # The node may be well.
            return "is not reached through the proxy of HTTPS_PROXY; see NO_PROXY"
        if reason in {"unreachable", "timeout"} and address_check.is_out_of_reach(self.addresses):
            return "is not checked, because this machine has no route to it"
        return _SHORT.get(reason, self.detail)

    @property
    def detail(self) -> str:
        """The whole message of the error, or an empty string."""
        return "" if self.error is None else str(self.error)


def account_name(account: str | None) -> str:
    """Check the name of the probe's account, or choose a random one."""
    name = account or PREFIX + secrets.token_hex(8)
    if not name.startswith(PREFIX) or len(name.encode()) > MAX_ACCOUNT_BYTES:
        raise InvalidInputError(
            f"--account {name!r}: a probe deletes the account's key, so its name must begin with "
            f"{PREFIX!r} and have at most {MAX_ACCOUNT_BYTES} bytes"
        )
    return name


def load_connection(path: Path, key: Path | None, node: int | None) -> ConnectionFile:
    """Read a connection file, which must have `node`. With `key`, sign as the probe's tenant."""
    if key is None:
        file = load(path)
    else:
        file = load_as(path, TenantSigner(ISSUER, "EdDSA", str(key.absolute())))
    nodes = [each.node for each in file.endpoints]
    if node is not None and node not in nodes:
        raise ConnectionFileError(
            f"--node {node}: {path} has the nodes {', '.join(map(str, nodes))}; name one of them"
        )
    return file


class Probe:
    """Tests one vault as a client, with an account of its own."""

    def __init__(
        self,
        connection: ConnectionFile,
        account: str,
        timeout_s: float,
        node: int | None = None,
        *,
        is_shared: bool = False,
    ) -> None:
        """Set up the probe. If `node` is given, only that node is probed.

        `is_shared` means that another probe uses the same account, and may delete its key.
        """
        self._is_shared = is_shared
        self._node = node
        self._kept: tuple[bytes, bytes] | None = None
        """The password and the backup key that the next round reuses. They are kept only if their
        last recovery succeeded."""
        self.connection = connection
        self.account = account
        self.timeout_s = timeout_s
        self._may_exist = False
        """Whether the account may still have a record."""
        self._last_active: dict[object, RecordStatus] = {}
        """The last status in which the probe's key was still active, by vault and tenant."""

    @property
    def longest_round_s(self) -> float:
        """How long a round takes if every step at every node uses up its time limit."""
        return len(self.connection.endpoints) * len(ProbeStep) * self.timeout_s

    def _vault(self, *endpoints: Endpoint, timeout_s: float | None = None) -> AsyncVault:
        return AsyncVault(
            **self.connection.arguments | {"endpoints": endpoints},
            token=lambda: probe_token(self.connection, self.account),
            state_file=None,
            timeout_s=timeout_s or self.timeout_s,
            hazmat_identity_ksf=True,  # Skip Argon2id, so that only the vault is timed.
        )

    async def run_until_signal(
        self, rounds: Awaitable[None], report: Callable[[str], None], *, is_last: bool = False
    ) -> int:
        """Run `rounds` in the main thread, then delete the probe's record.

        SIGINT or SIGTERM cancels the rounds, but not the deletion, which has its own time limit.
        Return the number of that signal, or 0. `report` gets a message if the deletion fails.
        `is_last` means that the process exits after this call. Further signals then do not end the
        process early. They only make it discard output if stdout or stderr is blocked.
        """
        work = asyncio.ensure_future(rounds)
        signals: list[int] = []

        def stop(number: int, _frame: object) -> None:
            if not signals:
                work.get_loop().call_soon_threadsafe(work.cancel)
            elif is_last:
                _discard_blocked_output()
            signals.append(number)

        before = {each: signal.signal(each, stop) for each in (signal.SIGINT, signal.SIGTERM)}
        try:
            with _woken_by_signals(work.get_loop()):
                await work
        except asyncio.CancelledError:
            if not signals:
                raise
        finally:
            if (problem := await self.clean()) is not None:
                report(
                    f"The probe's key could not be deleted ({problem}). It protects nothing; to "
                    f"delete it, run the probe once more with --account {shell_word(self.account)}"
                )
            for number, handler in before.items():
                if signals and is_last:  # Python resets a handler at its exit, but not SIG_IGN.
                    atexit.register(signal.signal, number, signal.SIG_IGN)
                else:
                    signal.signal(number, handler)
        return signals[0] if signals else 0

    async def round(self, *, keep_key: bool = False) -> AsyncIterator[ProbeResult]:
        """Probe one node after the other.

        With `keep_key`, a key is registered once and then only recovered, also in later rounds.
        """
        endpoints = self.connection.endpoints
        results = [
            ProbeResult(each.node or 0, each.dc or "", proxied=bool(proxy_for(each.url)))
            for each in endpoints
        ]
        vaults = [self._vault(each) for each in endpoints]
        try:
            # Ask all nodes at the same time, so that all dead ones together cost one timeout.
            seen = await asyncio.gather(*map(self._reach, endpoints, vaults, results))
            if keep_key:
                self._check_key(seen, results)
            answering = [e for e, each in zip(endpoints, results, strict=True) if each.well]
            for at, result in enumerate(results):
                if self._node not in (None, result.node):
                    continue
                if result.well and (status := seen[at]) is not None:
                    first = answering.index(endpoints[at])
                    nodes = [*answering[first:], *answering[:first]]
                    await self._through(vaults[at], nodes, result, status.limit, keep_key=keep_key)
                yield result
        finally:
            for vault in vaults:
                await vault.close()

    async def _reach(
        self, endpoint: Endpoint, vault: AsyncVault, result: ProbeResult
    ) -> RecordStatus | None:
        """Read the probe account's status through a node, while trying the node's addresses."""
        seen, result.addresses = await asyncio.gather(
            self._look(vault, result), self._try_addresses(endpoint, result)
        )
        if isinstance(result.error, Unavailable) and address_check.hidden_failures(
            result.addresses
        ):
            # A stalled address can use up the whole time. The SDK now begins with another one.
            result.failed = result.error = None
            return await self._look(vault, result)
        return seen

    async def _look(self, vault: AsyncVault, result: ProbeResult) -> RecordStatus | None:
        """Read the status of the probe's account. If that fails, store the error in `result`."""
        began = time.monotonic()
        try:
            seen = await vault.status()
        except VaultError as error:
            result.failed, result.error = ProbeStep.LOOK, error
            return None
        result.times_ms[ProbeStep.LOOK] = _ms(began)
        return seen

    async def _try_addresses(
        self, endpoint: Endpoint, result: ProbeResult
    ) -> list[address_check.AddressResult]:
        """Try each address of a probed node, unless a proxy chooses the address."""
        if result.proxied or self._node not in (None, result.node):
            return []
        try:
            context = trusting(authority_of(self.connection.arguments))
        except InputError:  # The file is being replaced. If that lasts, the next round reports it.
            return []
        return await address_check.try_each(context, f"{endpoint.url}/v1/vault", self.timeout_s)

    def _check_key(self, seen: list[RecordStatus | None], results: list[ProbeResult]) -> None:
        """Mark a node's result as failed if its status shows that the probe's key is gone.

        A later round then registers a new key.
        """
        owner = self.connection.cluster_id, self.connection.issuer
        before = self._last_active.get(owner)
        is_gone = False
        for status, result in zip(seen, results, strict=True):
            if status is None or self._node not in (None, result.node):
                continue
            if before is not None and _is_gone(before, status, is_shared=self._is_shared):
                text = "the probe's key is gone, although the vault was not restored"
                result.failed, result.error, is_gone = ProbeStep.LOOK, KeyGone(text), True
            elif status.state == "active":
                self._last_active[owner] = status
        if is_gone:
            self._kept = None
            del self._last_active[owner]

    async def _through(
        self,
        vault: AsyncVault,
        nodes: list[Endpoint],
        result: ProbeResult,
        limit: int,
        *,
        keep_key: bool,
    ) -> None:
        """Register, guess and delete through one node, and stop at the first step that fails.

        With `keep_key`, the key is only recovered, after it has been registered if necessary. The
        times and any error are stored in `result`.
        """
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
                        await _delete_at_one_node(vault)
                        self._may_exist = False
            except (VaultError, WrongAnswer) as error:
                result.failed, result.error = step, error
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
        async with self._vault(*nodes) as phone:
            await phone.register(password, key, replace=True)

    async def clean(self) -> str | None:
        """Delete the record that a failed round may have left. Return why that failed, or None."""
        if not self._may_exist:
            return None
        phone = self._vault(*self.connection.endpoints, timeout_s=CLEANUP_S)
        try:
            async with asyncio.timeout(CLEANUP_S + 2):
                await phone.delete(final=True)
        except VaultError as error:
            return str(error)
        except TimeoutError:
            return f"it took more than {CLEANUP_S:.0f} s"
        finally:
            with suppress(asyncio.CancelledError):
                await phone.close()
        self._may_exist = False
        return None


def _is_gone(before: RecordStatus, now: RecordStatus, *, is_shared: bool) -> bool:
    """Whether a key that was active is gone without an explanation.

    The era of a record only grows, so a lower era belongs to another record or to an older copy.
    Two explanations are accepted if the key is no longer active. Another probe may have deleted a
    shared account. And if the vault allows only one guess, the probe's own interrupted recovery may
    have used it up.
    """
    if now.receipt.restore_epoch != before.receipt.restore_epoch:
        return False
    is_explained = is_shared or (now.limit == 1 and now.state in {"exhausted", "locked"})
    return now.era < before.era or (now.state != "active" and not is_explained)


async def _delete_at_one_node(vault: AsyncVault) -> None:
    """Delete the probe's key through one node, and suppress the SDK's warnings about that call.

    The probe deliberately asks no second data center, so those warnings are expected.
    """
    is_this_call = ContextVar("is_this_call", default=False)

    def is_wanted(record: logging.LogRecord) -> bool:
        return not (is_this_call.get() and record.levelname == "WARNING")

    log.addFilter(is_wanted)
    marked = is_this_call.set(True)
    try:
        await vault.delete(final=True)
    finally:
        is_this_call.reset(marked)
        log.removeFilter(is_wanted)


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


@contextmanager
def _woken_by_signals(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Wake the loop if another thread gets a signal, because handlers run only in the main thread.

    The loop's own handlers do that too, but they cannot run while a write is blocked.
    """
    reader, writer = socket.socketpair()
    with reader, writer:
        writer.setblocking(False)
        loop.add_reader(reader, reader.recv, 1)
        before = signal.set_wakeup_fd(writer.fileno(), warn_on_full_buffer=False)
        try:
            yield
        finally:
            signal.set_wakeup_fd(before)
            loop.remove_reader(reader)


def _discard_blocked_output() -> None:
    """Redirect stdout and stderr to /dev/null if writing to them would block.

    A write that the signal has interrupted then completes at once.
    """
    for descriptor in (1, 2):
        with suppress(OSError), open(os.devnull, "wb") as nowhere:  # noqa: PTH123 - a device
            if not select.select([], [descriptor], [], 0)[1]:
                os.dup2(nowhere.fileno(), descriptor)
