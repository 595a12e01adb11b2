"""Ends the node at the first exception that its Raft host raises (I8, I9).

After an exception the state of a host may be half changed. A request handler could turn the
exception into an error answer and go on with that state; so all calls go through `FailStop`.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, ParamSpec, TypeVar, TypeVarTuple, cast

from cluster.storage.format import StoreError
from cluster.types import HostStopped, InvariantError

if TYPE_CHECKING:
    from collections.abc import Callable

P = ParamSpec("P")
T = TypeVar("T")
Ts = TypeVarTuple("Ts")

_log = logging.getLogger("quorumvault.runtime")


class FailStop:
    """Runs calls; after the first one that raises, `on_fatal(line)` ends the process.

    Where `on_fatal` returns (in tests), every later call raises HostStopped.
    """

    def __init__(self, on_fatal: Callable[[str], object]) -> None:
        self._on_fatal = on_fatal
        self.stopped = False

    def run(self, call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Call into the host.

        Raises:
            HostStopped: it failed, now or before.

        """
        if self.stopped:
            raise HostStopped("the host has stopped")
        try:
            return call(*args, **kwargs)
        except Exception as error:
            raise HostStopped(self._fail_with(error)) from error

    def run_callback(self, call: Callable[[*Ts], None], *args: *Ts) -> None:
        """Like `run`, for the event loop: no caller needs to know that the host has stopped."""
        if not self.stopped:
            try:
                call(*args)
            except BaseException as error:  # noqa: BLE001 - a panic of Rust must end the process too
                self._fail_with(error)

    def _fail_with(self, error: BaseException) -> str:
        reason = str(error)
        if not isinstance(error, HostStopped | InvariantError | StoreError):
            _log.critical("the host failed", exc_info=error)
            reason = f"{type(error).__name__}: {error}"
        self.fail(reason)
        return reason

    def fail(self, reason: str) -> None:
        """Mark the host as stopped, and end the process with `reason`."""
        self.stopped = True
        self._on_fatal(reason)

    def guarded(self, host: T) -> T:
        """Return a proxy for `host` that calls each of its methods through `run`."""
        return cast("T", _Guarded(host, self))


class _Guarded:
    def __init__(self, host: object, fail_stop: FailStop) -> None:
        self._host = host
        self._fail_stop = fail_stop

    def __getattr__(self, method: str) -> Callable[..., object]:
        guarded = partial(self._fail_stop.run, getattr(self._host, method))
        setattr(self, method, guarded)  # the next call finds it without this method
        return guarded
