"""Reaches the node of this machine without an operator's certificate.

The ops listener reports the node's state. The lock on the data directory shows whether the node
runs.
"""

from __future__ import annotations

import fcntl
import os
import signal
import time
from contextlib import suppress
from decimal import Decimal
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from cluster.storage.data_dir import LOCK_NAME
from node.config import node_toml
from node.monitoring.verdict import Silent
from quorumvault_admin import https, local_listener
from quorumvault_admin.certs import key_pair
from quorumvault_admin.doctor import gather
from quorumvault_admin.errors import (
    ConflictError,
    DegradedError,
    InvalidInputError,
    NotFoundError,
    TimedOutError,
    UnreachableError,
    translating,
)
from quorumvault_engines.inputs.values import parse_address

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence
    from pathlib import Path

    from node.config.node_toml import NodeConfig

METRIC_PREFIX: Final = "quorumvault_"
RELOAD_S: Final = 30.0
"""A reload may take 10 s to read the files, and as long to contact new sinks and webhooks."""
POLL_S: Final = 0.2


def configuration(path: Path) -> NodeConfig:
    """Read the node's configuration, with the overrides of the environment."""
    with translating({node_toml.ConfigError: InvalidInputError}):
        return node_toml.load(path)


def ops_address(path: Path) -> tuple[str, int]:
    """Return the address of the node's ops listener.

    Only `listen.ops` is read, because a node keeps running even if other settings in its file are
    invalid.
    """
    address = os.environ.get("QUORUMVAULT_LISTEN_OPS")
    if not address:
        with translating({node_toml.ConfigError: InvalidInputError}):
            listen = node_toml.read_table(path).get("listen")
        address = str(listen.get("ops", "")) if isinstance(listen, dict) else ""
    return parse_address(address, f"listen.ops of {path}")


def readiness(address: tuple[str, int], *, verbose: bool) -> tuple[bool, str]:
    """Return whether the node is ready, and its failing checks, or with `verbose` all checks."""
    answer = get(address, "/readyz?verbose" if verbose else "/readyz")
    return answer.status == HTTPStatus.OK, answer.body.decode(errors="replace")


def metrics(address: tuple[str, int], names: Sequence[str]) -> list[str]:
    """Return the samples whose names begin with one of `names`, or all of them.

    Raises:
        NotFoundError: a name matches no metric. A metric without samples still counts.

    """
    answer = get(address, "/metrics")
    if answer.status != HTTPStatus.OK:
        raise DegradedError("the node has no metrics now: 'quorumvault-local ready' says why")
    lines = answer.body.decode(errors="replace").splitlines()
    known = [line.removeprefix("# TYPE ") for line in lines]
    for name in names:
        if not any(line.startswith((name, METRIC_PREFIX + name)) for line in known):
            raise NotFoundError(f"no metric begins with {name!r}: see docs/reference/metrics.md")
    wanted = (*names, *(METRIC_PREFIX + name for name in names)) or ("",)
    return [_plain(line) for line in lines if line.startswith(wanted) and not line.startswith("#")]


def _plain(sample: str) -> str:
    """Write 1.34037504e+08 as 134037504, so that a person can compare sizes and times."""
    name, _, value = sample.rpartition(" ")
    return f"{name} {Decimal(value).normalize():f}"


def get(address: tuple[str, int], page: str) -> https.HttpResponse:
    """Get a page of the ops listener."""
    url, answer = local_listener.ask(address, page)
    if isinstance(answer, Silent):
        raise UnreachableError(
            f"the node does not answer at {url} ({answer.reason}): read the last line of its log, "
            "or run 'quorumvault-local doctor'"
        )
    return answer


def is_running(config: NodeConfig) -> bool:
    """Whether the node with this configuration runs."""
    return is_locked(config.data_dir)


def is_locked(data_dir: Path) -> bool:
    """Whether a process has locked the data directory, even one in another container."""
    try:
        with (data_dir / LOCK_NAME).open("rb") as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except (FileNotFoundError, NotADirectoryError):
        pass
    return False


def process_id(config: NodeConfig) -> int | None:
    """Return the id of the node's process, or None if the node is stopped.

    Raises:
        ConflictError: the node runs where this process cannot see it.

    """
    if holder := gather.directory(config.data_dir).holder:
        return holder
    with suppress(PermissionError):  # `doctor` reports that
        if is_running(config):
            raise ConflictError(
                "the node runs in another container: run this command in that one, with "
                "'docker compose exec' or 'kubectl exec'"
            )
    return None


def reload(config: NodeConfig) -> dt.datetime:
    """Signal the node to reload, wait for its result, and return when its certificate expires."""
    pid = process_id(config)
    if pid is None or not is_running(config):
        raise UnreachableError("the node does not run: it reads its files when you start it")
    expiry = key_pair.certificate(config.tls.cert_file).not_valid_after_utc
    signalled = time.time()
    os.kill(pid, signal.SIGHUP)
    deadline = time.monotonic() + RELOAD_S
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        try:
            result = _reload_result(config.listen.address("ops"), signalled)
        except UnreachableError:
            if is_running(config):
                continue  # it is busy, and has the signal
            raise
        if result == "accepted":
            return expiry
        if result == "refused":
            raise InvalidInputError(
                "the node has refused the reload, and keeps its configuration: its log says why "
                "(docs/runbooks/ConfigurationRefused.md)"
            )
    raise TimedOutError(f"the node has not ended its reload within {RELOAD_S:.0f} s: read its log")


def _reload_result(address: tuple[str, int], since: float) -> str | None:
    """Return the result of the last reload if it began at or after `since`, and otherwise None.

    An earlier reload does not count, because it may have read older files.
    """
    lines = metrics(address, ["sighup_timestamp_seconds"])
    began, result = max((float(line.rpartition(" ")[2]), line.split('"')[1]) for line in lines)
    return result if began >= since else None
