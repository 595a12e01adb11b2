"""The steps of `quorumvault demo`: one key, two lost data centers, ten wrong guesses.

Every step is checked; the demo ends with an error if a result is not as described.
"""

from __future__ import annotations

import secrets
import shutil
import sys
import time
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from typer import echo

from quorumvault import AsyncVault, Endpoint, Exhausted, VaultError, WrongPassword
from quorumvault.connection import load
from quorumvault_admin.create import DEFAULT_LIMIT
from quorumvault_cli.exits import Exit, Failure
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from chaos.local.cluster import ProcessCluster, ProcessNode

ACCOUNT = "alice"
PASSWORD = "correct horse battery staple"  # noqa: S105 - shown on the screen


def _name(node: ProcessNode) -> str:
    return f"node {node.id} ({node.entry.dc})"


@asynccontextmanager
async def _phone(cluster: ProcessCluster, *nodes: int) -> AsyncIterator[AsyncVault]:
    """Yield a client that acts as a new phone: it has no state file, and uses only `nodes`."""
    connection = load(cluster.connection_file)
    wanted = {str(node) for node in nodes}
    endpoints: list[Endpoint] = [e for e in connection.endpoints if str(e.node) in wanted]
    async with AsyncVault(
        **connection.client(ACCOUNT) | {"endpoints": endpoints}, state_file=None
    ) as vault:
        yield vault


def _expect(condition: bool, what: str) -> None:  # noqa: FBT001 - reads as an assertion
    if not condition:
        raise Failure(f"the demo went wrong: {what}; please report it", Exit.UNEXPECTED)


async def tell(cluster: ProcessCluster) -> None:
    """Run the demonstration: register a key, recover it, lose two data centers, and guess wrong."""
    try:
        key = await _register(cluster)
        await _restore(cluster, key)
        await _lose_two(cluster, key)
        await _guess(cluster)
    except VaultError as error:
        raise Failure(
            f"the demo went wrong: {type(error).__name__}: {error} (logs: {cluster.root})",
            Exit.UNEXPECTED,
        ) from error


async def _register(cluster: ProcessCluster) -> bytes:
    echo()
    echo("1. Alice's phone makes a random 32-byte backup key and stores it in the vault,")
    echo(f"   protected by her password: {PASSWORD!r}.")
    key = secrets.token_bytes(32)
    async with _phone(cluster, *cluster.nodes) as phone:
        began = time.monotonic()
        await phone.register(PASSWORD, key, replace=True)  # a kept demo has the last story's key
        took = time.monotonic() - began
    echo(f"   Stored in {took:.1f} s. The key begins with {key.hex()[:8]}…")
    echo("   The vault saw neither the key nor the password.")
    return key


async def _restore(cluster: ProcessCluster, key: bytes) -> None:
    node = cluster.nodes[3]
    echo()
    echo(f"2. The phone is lost. A new phone asks {_name(node)} with the password alone.")
    async with _phone(cluster, node.id) as phone:
        began = time.monotonic()
        found = await phone.recover(PASSWORD)
        took = time.monotonic() - began
    _expect(found == key, "the new phone got another key")
    echo(f"   The same key is back after {took:.1f} s.")


async def _lose_two(cluster: ProcessCluster, key: bytes) -> None:
    first, second, other = cluster.nodes[1], cluster.nodes[2], cluster.nodes[5]
    echo()
    echo(f"3. Two data centers fail: {_name(first)} and {_name(second)} are killed.")
    await cluster.kill(first.id, second.id)
    echo(f"   Another new phone asks {_name(other)} at once.")
    async with _phone(cluster, other.id) as phone:
        began = time.monotonic()
        found = await phone.recover(PASSWORD)
        took = time.monotonic() - began
    _expect(found == key, "a phone got another key after two data centers died")
    echo(f"   The key is back after {took:.1f} s, from the three remaining data centers.")
    await cluster.start([first.id, second.id])
    echo("   The two come back and catch up.")


async def _guess(cluster: ProcessCluster) -> None:
    echo()
    echo("4. A thief gets into Alice's account, and guesses at each data center in turn:")
    order = list(cluster.nodes)
    limit = cluster.cluster_file.limit if cluster.cluster_file else DEFAULT_LIMIT
    for guess in range(limit):
        node = cluster.nodes[order[guess % len(order)]]
        # With a second node the client can distinguish a wrong password from a faulty share.
        async with _phone(cluster, node.id, order[(guess + 1) % len(order)]) as phone:
            try:
                await phone.recover(f"password{guess + 1}")
            except WrongPassword as wrong:
                _expect(wrong.remaining == limit - 1 - guess, "the vault miscounted")
                echo(f"   {_name(node):24} password{guess + 1}: wrong, {wrong.remaining} left")
                continue
        _expect(condition=False, what="a wrong password was accepted")
    echo()
    count = {1: "one wrong guess", 10: "ten wrong guesses"}.get(limit, f"{limit} wrong guesses")
    echo(f"5. After {count}, every data center refuses even the right password:")
    for node in cluster.nodes.values():
        async with _phone(cluster, node.id) as phone:
            try:
                await phone.recover(PASSWORD)
            except Exhausted:
                echo(f"   {_name(node):24} refused: all guesses are used")
                continue
        _expect(condition=False, what=f"{_name(node)} still accepts guesses")
    echo()
    echo("   After the grace period, the vault locks the account and destroys its key.")
    echo("   No administrator can undo this. Alice can only register a new key.")


def say_where(cluster: ProcessCluster, connection_file: Path) -> None:
    """Print addresses and commands for the running nodes."""
    echo()
    echo("The five nodes stay up until you press Ctrl-C.")
    echo("To watch the vault, open the console of any node in a browser:")
    for node in cluster.nodes.values():
        echo(f"   {_name(node):24} http://{node.entry.ops}/")
    echo("Each address also serves /readyz and /metrics. In another terminal, try:")
    command = "quorumvault" if shutil.which("quorumvault") else shell_word(sys.argv[0])
    connection = f"--connection {shell_word(connection_file)}"
    echo(f"   {command} cluster status {connection}")
    echo(f"   {command} record register --account bob {connection}")
    echo(f"   {command} chaos inject kill 1 2 {connection}")
