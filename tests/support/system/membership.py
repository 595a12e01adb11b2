"""Helps tests to run `quorumvault member`, read all status reports and wait for a node to exit."""

from __future__ import annotations

import asyncio
import hashlib
import json
import subprocess
import threading
from typing import TYPE_CHECKING, TypeVar

from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient
from tests.support import forked
from tests.support.engines import sodium_client as opaque
from tests.support.system.accounts import Guess
from tests.support.system.plain_client import RefusedError
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from chaos.local.cluster import ProcessNode
    from node.monitoring.status_report import GroupLine, StatusReport
    from tests.support.system.accounts import Account
    from tests.support.system.harness import Vault5


LOOK_S = 0.5
"""The pause between two status requests, each of which opens five TLS connections."""
PATIENCE_S = 60.0

T = TypeVar("T")


def patiently(call: Callable[[], T]) -> T:
    """Repeat a call until its answer is not `retryable`."""

    def told() -> tuple[T] | None:
        try:
            return (call(),)
        except RefusedError as error:
            if not error.answer.body["retryable"]:
                raise
            return None

    return wait_until(told, "an answer that is not retryable", PATIENCE_S)[0]


def guess_patiently(account: Account, node: int, password: bytes) -> Guess:
    """Repeat one attempt until it is answered."""
    guess = Guess(opaque.login_start(password), password)

    def answered() -> bool:
        answer = account.attempt(node, guess)
        assert answer.status == 200 or answer.body["retryable"], answer
        return answer.status == 200

    wait_until(answered, "the attempt is answered", PATIENCE_S)
    return guess


def directory(vault: Vault5) -> Path:
    """The operator's cluster directory."""
    return vault.root / "cluster"


def member(vault: Vault5, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run `quorumvault member …`."""
    return forked.run(["member", *arguments, "--cluster", directory(vault)])


def refused(done: subprocess.CompletedProcess[str], code: int) -> str:
    """Return the one-line error of a command that must be refused."""
    assert done.returncode == code, (done.returncode, done.stdout, done.stderr)
    assert done.stderr.count("\n") == 1, done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr.strip()


def statuses(vault: Vault5) -> dict[int, StatusReport]:
    """The status of every member that answers."""
    client = AdminClient.from_directory(directory(vault), vault.cluster.cluster_file.nodes)
    return {
        node: status for node, status in client.statuses().items() if not isinstance(status, Silent)
    }


def until_whole(vault: Vault5, timeout_s: float = 120.0) -> None:
    """Wait until every member votes in every shard and has a complete ledger."""
    members = sorted(vault.ids)

    def whole() -> bool:
        threading.Event().wait(LOOK_S)
        seen = statuses(vault)
        return sorted(seen) == members and all(
            (list(group.voters), group.learners, group.ledger_complete) == (members, (), True)
            for status in seen.values()
            for group in status.groups
        )

    wait_until(whole, f"{members} are voters with complete ledgers everywhere", timeout_s)


def until_linked(vault: Vault5) -> None:
    """Wait until the running nodes are linked only to each other, and lead all shards.

    Readiness is not enough. It needs only a majority, and lasts for a moment after a leader is
    killed.
    """
    running = {node.id for node in vault.cluster.nodes.values() if node.running}

    def linked() -> bool:
        seen = statuses(vault)
        return seen.keys() == running and all(
            {peer.node for peer in status.peers if peer.connected} == running - {node}
            and {group.leader for group in status.groups} <= running
            for node, status in seen.items()
        )

    wait_until(linked, f"nodes {sorted(running)} have their links and leaders", PATIENCE_S)


def until_applied(vault: Vault5) -> None:
    """Wait until every node has applied all entries that were committed before this call."""

    def of_all() -> list[StatusReport]:
        seen = statuses(vault)
        return [*seen.values()] if seen.keys() == set(vault.ids) else []

    def groups() -> list[GroupLine]:
        return [x for each in wait_until(of_all, "all answer", PATIENCE_S) for x in each.groups]

    commits = {each.shard: each.commit for each in sorted(groups(), key=lambda x: x.commit)}
    wait_until(
        lambda: all(each.applied >= commits[each.shard] for each in groups()),
        f"all nodes have applied {commits}",
        PATIENCE_S,
    )


def files(*folders: Path) -> dict[str, str]:
    """Map every file below the folders to a hash of its bytes."""
    return {
        str(path): hashlib.sha256(path.read_bytes()).hexdigest()
        for folder in folders
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


def ended(vault: Vault5, node: ProcessNode, timeout_s: float = 60.0) -> tuple[int, str]:
    """Exit code and last message of a node that ends by itself."""

    async def over() -> int:
        async with asyncio.timeout(timeout_s):
            return await node.process.wait()

    code = vault.call(over())
    plain = [line for line in last_process_log(node) if not line.startswith("{")]
    assert len(plain) == 1, plain  # exactly one line is plain text rather than JSON
    return code, plain[0]


def last_process_log(node: ProcessNode) -> list[str]:
    """The log of the node's last process."""
    lines = node.log.read_text(errors="replace").splitlines()
    starts = [n for n, line in enumerate(lines) if _event(line) == "started"]
    ends = [n for n, line in enumerate(lines) if line.startswith("quorumvault:")]
    before = [end for end in ends if end < len(lines) - 1]
    return lines[max([0, *(n + 1 for n in before), *starts]) :]


def _event(line: str) -> str:
    try:
        return str(json.loads(line).get("event"))
    except ValueError:
        return ""
