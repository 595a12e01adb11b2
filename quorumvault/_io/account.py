"""Runs the calls of one account, one at a time, over connections that accounts share."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from quorumvault._io.runner import Access, Runner
from quorumvault._io.storage import Storage
from quorumvault._io.stored_state import open_state
from quorumvault._io.token import NamedToken, SelfSigned
from quorumvault._values.core import encode_binary
from quorumvault.errors import Unavailable, VaultError
from quorumvault_engines._engines import CoreMemory

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from uuid import UUID

    from quorumvault._io.token import Token
    from quorumvault._io.transport import Transport
    from quorumvault._values.core import Message
    from quorumvault._values.nodes import Endpoint
    from quorumvault.state_store import StateStore
    from quorumvault_engines.api import Bytes32

INFO_LIFETIME_S: Final = 300.0
"""How long calls reuse what earlier calls have learned about the nodes.

After that, a call tries all nodes again to find the fastest, so that a near node is used again
after a failure.
"""
_TIMEOUT_RANGE_MS: Final = 1, 86_400_000
"""The time limits that the core accepts."""

PROCESS: Final = CoreMemory()
"""The core's memory for this whole process.

It holds the interrupted attempts of clients that have no state file.
"""

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=PROCESS.forget_guesses)


@dataclass(slots=True)
class Pool:
    """What the accounts of one vault share: settings, connections, and knowledge of the nodes."""

    endpoints: tuple[Endpoint, ...]
    transport: Transport
    cluster_id: UUID | None
    opaque_public_key: Bytes32 | None
    timeout_s: float
    hazmat_identity_ksf: bool
    nfd_guess: bool = False
    signing_keys: tuple[bytes, ...] | None = None
    memory: CoreMemory = field(default_factory=PROCESS.for_connection)
    known_since: float = field(default_factory=time.monotonic)
    previous: Pool | None = None
    previous_id: UUID | None = None
    """The cluster id of the previous vault.

    If that vault is retired, this id is set, but `previous` is None.
    """

    def describe(self) -> Message:
        """Return this vault's settings in the form that the core takes for a connection."""
        return {
            "cluster_id": self.cluster_id,
            "endpoints": self.endpoints,
            "ca_pem": self.transport.authority,
            "opaque_public_key": encode_binary(self.opaque_public_key),
            "nfd_guess": self.nfd_guess,
            "signing_keys": self.signing_keys and [*map(encode_binary, self.signing_keys)],
        }

    def forget_old_knowledge(self) -> None:
        """Forget which nodes were fastest, if that knowledge is older than `INFO_LIFETIME_S`.

        This covers both the current and the previous vault.
        """
        if time.monotonic() - self.known_since >= INFO_LIFETIME_S:
            self.known_since = time.monotonic()
            self.memory.forget_nodes()
            for each in filter(None, (self, self.previous)):
                each.transport.retire_connections()


def _token_for(operation: Message, token: Token) -> Token:
    """Return the token function to use for this operation.

    Tokens that we sign with a tenant's key get the scope `vault:undo` only for `status` and `undo`,
    because the scope changes no other answer.
    """
    wants_undo = operation["type"] in {"status", "undo"}
    return token.with_undo() if wants_undo and isinstance(token, SelfSigned) else token


class Account:
    """The token and the state of one account."""

    def __init__(
        self,
        pool: Pool,
        token: Token,
        state_file: str | os.PathLike[str] | StateStore | None,
        previous_token: Token | None = None,
    ) -> None:
        self.pool = pool
        self.name: str | None = None
        if isinstance(token, NamedToken):
            self.name, token = token.account, token.source
        self._store = open_state(state_file)
        self._vaults = {"current": (pool, token)}
        if pool.previous is not None:
            if previous_token is None:
                raise ValueError("give previous_token, the account's token for the previous vault")
            self._vaults["previous"] = pool.previous, previous_token
        self._memory = pool.memory.for_account()
        self._locks: dict[int, asyncio.Lock] = {}  # by process id: a fork may copy a held lock

    async def call(
        self, operation: Message, timeout_s: float | None = None, *, read_only: bool = False
    ) -> Message:
        """Run one operation in the core, and return its outcome.

        A `read_only` call works even if no state can be written.
        """
        began, timeout_s = time.monotonic(), timeout_s or self.pool.timeout_s
        async with self._locked(began + timeout_s, read_only=read_only) as storage:
            self.pool.forget_old_knowledge()
            least_ms, most_ms = _TIMEOUT_RANGE_MS
            task = {
                "connection": self._connection(),
                "timeout_ms": float(min(max(timeout_s * 1000, least_ms), most_ms)),
                "waited_ms": int((time.monotonic() - began) * 1000),
                "volatile": not self._store.durable,
                "operation": operation,
            }
            vaults = {
                role: Access(pool.transport, _token_for(operation, token))
                for role, (pool, token) in self._vaults.items()
            }
            runner = Runner(vaults, storage, skips_argon2=self.pool.hazmat_identity_ksf)
            return await runner.run(task, self._memory)

    def _connection(self) -> Message:
        vaults = {role: pool.describe() for role, (pool, _) in self._vaults.items()}
        retired = None if self.pool.previous else self.pool.previous_id
        name = self.name and self.name.encode(errors="replace").decode()
        return {**vaults, "retired": retired, "account": name}

    @contextlib.asynccontextmanager
    async def _locked(self, deadline: float, *, read_only: bool = False) -> AsyncIterator[Storage]:
        """Hold the account's lock for one call, and yield that call's access to the state.

        It waits for the earlier calls of this object, but at most until `deadline`.
        """
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            raise VaultError(
                "AsyncVault needs asyncio. With Trio or another library, call Vault in a thread"
            ) from None
        lock = self._locks.setdefault(os.getpid(), asyncio.Lock())
        try:
            async with asyncio.timeout(deadline - time.monotonic()):
                await lock.acquire()
        except TimeoutError:
            raise Unavailable(
                "earlier calls for this account took all the time of this one; nothing was sent."
                " Try again",
                reason="timeout",
                charged="no",
            ) from None
        storage = Storage(self._store, read_only=read_only)
        try:
            try:
                yield storage
            finally:
                await storage.unlock()
        except asyncio.CancelledError:
            await storage.reopen_attempt()
            raise
        finally:
            lock.release()
