"""The HSM of a node: PRFs, sealing and stamps on one token, and its health (crypto.md, HSM).

Requests wait in a `RequestQueue` for the PKCS#11 thread. After any unexpected error of the session
or device, the HSM counts as unavailable: waiting requests fail with HsmUnavailable, nothing is
computed (I9), and the thread tries to open and verify the token again until that succeeds. A
refused PIN is not tried again: the HSM stays unavailable until the PIN file has another one. A
device that keeps failing stays unavailable until it has passed its checks for a while
(`hsm.probation`).
"""

from __future__ import annotations

import contextlib
import hmac
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from hsm import requests, stamps
from hsm.errors import (
    CallHangs,
    HsmClosed,
    HsmError,
    HsmRefused,
    HsmUnavailable,
    NodeKeyChanged,
)
from hsm.module import get_module
from hsm.pkcs11_thread import STUCK_S
from hsm.probation import Probation
from hsm.probe import Seat, SeatKeys, check_device, health_checks, open_keys
from hsm.request_queue import RequestQueue, Work
from hsm.requests import HsmStats, Operation
from hsm.softhsm_sync import require_room
from hsm.token import OpenToken, open_token

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping
    from uuid import UUID

    from hsm.module import Module
    from hsm.sealing import SealedContents
    from hsm.settings import HsmSettings

_T = TypeVar("_T")

HEALTH_EVERY_S: Final = 1.0
"""The interval between health checks. It is shorter than the 2 s for which other nodes count this
one as a share server (crypto.md, HSM)."""
CHECKS_AT_ONCE: Final = 3
"""The most checks in one round. Every check detects a lost token or session, so only the loss of a
single key can go unnoticed until a later round."""
HEALTH_SHARE: Final = 0.1
"""The part of a device's time that health checks may take."""
REOPEN_FIRST_S: Final = 0.05
REOPEN_MOST_S: Final = 2.0


class Hsm:
    """One token of one seat. All methods may be called from any thread and event loop.

    Args:
        settings: module, token label, PIN.
        seat: 1…seats.
        cluster_id: the cluster that the keys belong to; the check values prove it.
        check_values: the check value of each key by its name, 8 bytes each, from cluster.json.
        threshold: seats needed for an evaluation.
        seats: number of data centers.

    Raises:
        ValueError: a check value of the seat is missing, or the scheme is impossible.

    """

    def __init__(
        self,
        settings: HsmSettings,
        *,
        seat: int,
        cluster_id: UUID,
        check_values: Mapping[str, bytes],
        threshold: int = 3,
        seats: int = 5,
    ) -> None:
        self.cluster_id = cluster_id
        self.seat = seat
        self._stamp_label = stamps.LABEL
        self._settings = settings
        self._seat = Seat(seat, seats, threshold, dict(check_values))
        self._queue: RequestQueue | None = None
        self._stats = HsmStats()
        self._listeners: list[Callable[[bool], None]] = []
        self._healthy = False
        self._reason = "not opened yet"
        self._refusal: HsmRefused | None = None
        self._stamp_failed = False
        """Whether the last stamp could not be written. The device counts as unhealthy until one is
        written."""
        self._is_open = False
        """Whether the token was verified and has not failed since. It may still be on probation
        after an earlier failure."""
        self._probation = Probation()
        self._last_failure = ""
        self._closed = False
        self._timer = 0
        """The number of the most recently scheduled check. A check with an earlier number does
        nothing when it runs."""
        self._next_health_check = 0
        self._backoff_s = REOPEN_FIRST_S
        self._module: Module | None = None
        self._token: OpenToken | None = None
        self._keys: SeatKeys | None = None

    # ---------------------------------------------------------------- open and close

    def start(self, stamp_label: str = stamps.LABEL) -> None:
        """Open the token and verify everything; blocks. Call it after the last fork.

        `stamp_label` names the stamp that this process reads and writes from now on. If the token
        is open already, only the label changes.

        Raises:
            HsmError: the subclass says what is wrong.

        """
        if self._closed:
            raise HsmClosed
        self._stamp_label = stamp_label
        module = get_module(self._settings.module, self._settings.init_args)
        module.call(partial(self._open_first, module))

    def close(self) -> None:
        """Log out; blocks. Waiting requests fail with HsmUnavailable. A repeat does nothing."""
        if self._module is not None and not self._closed:
            with contextlib.suppress(CallHangs):  # the end of the process closes the session
                self._module.call(self._close)
        self._closed = True

    @property
    def healthy(self) -> bool:
        """Whether session, device and keys were good at the last check, and no call hangs.

        The callbacks of `on_health` do not learn of a hanging call, because they run on the thread
        that it blocks.
        """
        return self._healthy and self._stuck_s < STUCK_S

    @property
    def reason(self) -> str:
        """Why the HSM is not healthy, in one line; empty if it is."""
        stuck_s = self._stuck_s
        if self._module is None or stuck_s < STUCK_S:
            return self._reason
        if hanging := self._module.thread.hanging_call(STUCK_S / 2):
            return hanging.why
        return self._reason or (
            f"the HSM has made no progress for {stuck_s:.0f} s: check that this node gets enough"
            " CPU time, look at the device and its log, and restart this node if it stays so"
        )

    @property
    def _stuck_s(self) -> float:
        return 0.0 if self._module is None else self._module.thread.stuck_s

    def on_health(self, callback: Callable[[bool], None]) -> None:
        """Call `callback(healthy)` after each change, on the PKCS#11 thread; it must not block."""
        self._listeners.append(callback)

    def take_repairs(self) -> list[str]:
        """Return a message for each repair of the token's files since the last call."""
        repairs = [] if self._module is None else self._module.repairs
        return [repairs.pop() for _ in range(len(repairs))]

    @property
    def stats(self) -> HsmStats:
        """A copy of the counters."""
        operations = {name: replace(one) for name, one in self._stats.operations.copy().items()}
        return replace(self._stats, operations=operations, waiting=len(self._queue or ()))

    # ---------------------------------------------------------------- keys in memory

    @property
    def record_key(self) -> bytes:
        """Return K_record, the 32-byte key from which record ids and account hashes are computed.

        It is kept in memory, so this works while the HSM is unavailable. Raises HsmClosed.
        """
        return self._known_keys().record_key

    @property
    def ake_seed(self) -> bytes:
        """Return the 32-byte seed of the vault's OPAQUE server key pair. Raises HsmClosed."""
        return self._known_keys().ake_seed

    @property
    def backup_key(self) -> bytes:
        """Return K_backup, the 32-byte key that seals vault backups. Raises HsmClosed.

        All nodes have the same one.
        """
        return self._known_keys().backup_key

    @property
    def state_key(self) -> bytes:
        """Return K_state, the 32-byte key for the MACs in this node's store. Raises HsmClosed."""
        return self._known_keys().state_key

    @property
    def signing_seed(self) -> bytes:
        """The Ed25519 seed with which this seat signs its shares, 32 bytes. Raises HsmClosed."""
        return self._known_keys().signing_seed

    @property
    def signing_public_key(self) -> bytes:
        """The public key of `signing_seed`, for connection files. Raises HsmClosed."""
        return self._known_keys().signing_public_key

    def _known_keys(self) -> SeatKeys:
        if self._keys is None:
            raise HsmClosed
        return self._keys

    # ---------------------------------------------------------------- requests

    async def subset_prfs(self, registration_id: bytes) -> list[tuple[bytes, bytes]]:
        """Return the seat's part of the OPRF key for a registration, as `threshold_share` takes it.

        Each key `oprf/A` belongs to a set A of seats. The list has one pair for each such key that
        this seat holds: (A as ascending seat bytes, PRF(oprf/A, "oprf-subset", registration_id)).

        Raises:
            HsmUnavailable, HsmBusy: try again later. HsmClosed.
        """
        return await self._ask(
            "subset_prfs",
            lambda token, keys: requests.subset_prfs(token, keys, registration_id),
        )

    async def seal(
        self, record_id: bytes, registration_id: bytes, contents: SealedContents
    ) -> bytes:
        """Encrypt the secret parts of a registration. Every node gets the same bytes.

        Raises HsmUnavailable, HsmBusy, HsmClosed.
        """
        return await self._ask(
            "seal",
            lambda token, keys: requests.seal(token, keys, record_id, registration_id, contents),
        )

    async def unseal(
        self, record_id: bytes, registration_id: bytes, sealed: bytes
    ) -> SealedContents:
        """Decrypt a sealed registration, and return its secret parts.

        Raises:
            SealBroken: altered, or of another record, registration, sealing key or cluster.
            HsmUnavailable, HsmBusy: try again later. HsmClosed.
        """
        return await self._ask(
            "unseal",
            lambda token, keys: requests.unseal(token, keys, record_id, registration_id, sealed),
        )

    async def write_stamp(self, data: bytes) -> None:
        """Replace the stamp; it is on the token when this returns.

        Raises:
            ValueError: more than stamps.MAX_STAMP_BYTES.
            HsmUnavailable, HsmBusy: try again later; the stamp is then the old or the new one.
            HsmClosed: the device was closed.

        """
        await self._ask("write_stamp", lambda token, _: self._write_stamp(token, data))

    def _write_stamp(self, token: OpenToken, data: bytes) -> None:
        try:
            stamps.write(token, data, self._stamp_label)
        except HsmUnavailable:
            self._stamp_failed = True
            raise
        self._stamp_failed = False

    def read_stamp(self) -> bytes:
        """Return the newest stamp; blocks. Raises StampMissing, HsmUnavailable, HsmClosed."""
        return self.call(partial(stamps.read, label=self._stamp_label))

    def call(self, work: Callable[[OpenToken], _T]) -> _T:
        """Run `work` on the token. This blocks, so use it only while the node starts.

        Raises:
            HsmUnavailable, HsmClosed.
        """

        def run() -> _T:
            token, _ = self._session()
            try:
                return work(token)
            except HsmUnavailable as error:
                self._mark_unavailable(error)
                raise

        return self._opened().call(run)

    def _ask(
        self, operation: Operation, work: Callable[[OpenToken, SeatKeys], _T]
    ) -> Awaitable[_T]:
        if self._queue is None or self._closed:
            raise HsmClosed
        if not self.healthy:
            raise self._unavailable()
        return self._queue.submit(operation, work)

    def _unavailable(self) -> HsmUnavailable:
        refusal = self._refusal
        if refusal is None:
            return HsmUnavailable(self.reason)
        return HsmRefused(refusal.what, refusal.next_step, refusal.code, refusal.function)

    def _opened(self) -> Module:
        if self._module is None or self._closed:
            raise HsmClosed
        return self._module

    # ---------------------------------------------------------------- PKCS#11 thread: requests

    def _run(self, work: Work) -> object:
        token, keys = self._session()
        try:
            return work(token, keys)
        except HsmUnavailable as error:
            self._mark_unavailable(error)
            raise self._unavailable() from None

    def _session(self) -> tuple[OpenToken, SeatKeys]:
        """Return the open token and the seat's keys, or raise HsmUnavailable."""
        if self._closed:
            raise HsmUnavailable("closed")
        if not self._healthy:
            raise self._unavailable()
        return self._current_token()

    def _current_token(self) -> tuple[OpenToken, SeatKeys]:
        """Return the open token.

        Reopen it first if its session has ended because the library was initialised again.
        """
        if self._token is not None and not self._token.is_current:
            try:
                self._open(reinitialise=False)
            except HsmError as error:
                self._mark_unavailable(error)
                raise self._unavailable() from error
        if self._token is None or self._keys is None:
            raise self._unavailable()
        return self._token, self._keys

    # ---------------------------------------------------------------- PKCS#11 thread: health

    def _open_first(self, module: Module) -> None:
        if self._healthy:
            return
        self._module = module
        if self._queue is None:
            self._queue = RequestQueue(module, self._run, self._stats)
        self._open(reinitialise=False)
        self._set_health(None)
        self._schedule_check(HEALTH_EVERY_S)

    def _open(self, *, reinitialise: bool) -> None:
        """Open and verify the token; after an error, nothing stays open."""
        module = self._opened()
        if self._token is not None:
            self._token.close()
            self._token = None
        if self._stamp_failed:
            require_room(module.path)  # Without room for the stamp, a login is useless.
        if reinitialise:
            module.reinitialise()
        token = open_token(module, self._settings)
        try:
            check_device(token)
            keys = open_keys(token, self._seat)
            stamp = stamps.read(token, self._stamp_label)
            self._check_same_node(token, keys)
            if self._stamp_failed:
                self._write_stamp(token, stamp)
        except Exception:
            token.close()
            raise
        self._token, self._keys = token, keys
        self._is_open = True

    def _check_same_node(self, token: OpenToken, keys: SeatKeys) -> None:
        """Raise NodeKeyChanged if the reopened token gives another state key than before.

        The MACs of the open store depend on the key with which this process began.
        """
        known = self._keys
        if known is not None and not hmac.compare_digest(known.state_key, keys.state_key):
            raise NodeKeyChanged(token.label)

    def _run_check(self, timer: int) -> None:
        if timer != self._timer or self._closed:
            return
        self._schedule_check(REOPEN_MOST_S)  # scheduled first, in case the code below raises
        if self._is_open:
            self._check()
        else:
            self._reopen()

    def _check(self) -> None:
        try:
            pause_s = self._check_some(*self._current_token())
        except HsmError as error:
            self._mark_unavailable(error)
        except Exception as error:
            self._mark_unavailable(
                HsmUnavailable(f"health check ended with {type(error).__name__}")
            )
            raise
        else:
            self._passed(pause_s)

    def _passed(self, pause_s: float) -> None:
        """Handle a passed health check, and schedule the next one.

        The device counts as healthy again unless it is still on probation (`hsm.probation`).
        """
        left_s = self._probation.ends_at - time.monotonic()
        if left_s > 0:
            rule = (
                f"it keeps failing, so it must pass its checks for {self._probation.length_s:g} s"
            )
            self._set_health(HsmUnavailable(f"{self._last_failure}; {rule}"))
            self._schedule_check(min(pause_s, left_s))
        else:
            self._set_health(None)
            self._schedule_check(pause_s)

    def _check_some(self, token: OpenToken, keys: SeatKeys) -> float:
        """Run the next few health checks, and return the pause before the following ones.

        A slow device gets fewer checks at a time, so that no login waits for all of them, and a
        longer pause follows. That does not apply to a module that computes within this process: if
        it seems slow, the machine is merely busy.
        """
        checks = health_checks(token, keys, self._seat, self._stamp_label)
        begun, spent_s = time.monotonic(), 0.0
        for _ in range(CHECKS_AT_ONCE):
            self._next_health_check = (self._next_health_check + 1) % len(checks)
            checks[self._next_health_check]()
            if not token.module.in_process:
                spent_s = time.monotonic() - begun
            if spent_s > HEALTH_EVERY_S * HEALTH_SHARE:
                break
        # A call that hung and then returned must not postpone the next check for a long time.
        return max(HEALTH_EVERY_S, min(spent_s, STUCK_S) * (1 / HEALTH_SHARE - 1))

    def _reopen(self) -> None:
        try:
            self._open(reinitialise=True)
        except HsmError as error:
            self._set_health(error)
            self._backoff_s = min(self._backoff_s * 2, REOPEN_MOST_S)
            self._schedule_check(self._backoff_s)
        else:
            self._stats.reopened += 1
            self._backoff_s = REOPEN_FIRST_S
            self._probation.begin(time.monotonic())
            self._passed(HEALTH_EVERY_S)

    def _mark_unavailable(self, error: HsmError) -> None:
        if not self._is_open:
            return
        self._is_open = False
        self._stats.lost += 1
        self._last_failure = _reason(error)
        self._probation.failed(time.monotonic())
        self._set_health(error)
        self._schedule_check(min(self._probation.length_s, REOPEN_MOST_S))

    def _schedule_check(self, after_s: float) -> None:
        self._timer += 1
        if self._module is not None:
            self._module.thread.post(partial(self._run_check, self._timer), after_s)

    def _set_health(self, error: HsmError | None) -> None:
        healthy = error is None
        changed = healthy != self._healthy
        self._refusal = error if isinstance(error, HsmRefused) else None
        self._reason = "" if error is None else _reason(error)
        self._healthy = healthy
        if changed and self._module is not None:
            for listener in self._listeners:  # posted, so that an exception cannot end this method
                self._module.thread.post(partial(listener, healthy))

    def _close(self) -> None:
        self._closed = True
        self._set_health(HsmUnavailable("closed"))
        if self._token is not None:
            self._token.close()
            self._token = None


def _reason(error: HsmError) -> str:
    return error.why if isinstance(error, HsmUnavailable) else str(error)
