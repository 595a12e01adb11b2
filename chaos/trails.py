"""Collects the audit trails of a chaos run from its nodes, and verifies them."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from quorumvault_admin.audit.sources import checkpoint, parsed, read_node, read_page
from quorumvault_admin.audit.verify import Verifier
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from cryptography import x509

    from node.audit.lines import Line

FOLLOW_S: Final = 30.0
"""The interval at which new audit lines are read during a run.

It is far shorter than the time that it takes to replace all nodes that have an event.
"""
COMPLETE_S: Final = 60.0
"""How long to wait until the trails are complete.

The last wrong guess appears in them only after 10 s.
"""
POLL_S: Final = 2.0


@dataclass
class TrailScope:
    """Which lines of a vault's trails are judged, and who may have signed them."""

    after: Mapping[int, int] = field(default_factory=dict)
    """For each node, the number of the last line to ignore. Only later lines are checked."""
    authorities: set[x509.Certificate] = field(default_factory=set)
    """Every CA that the connection file has trusted since the scope began.

    They are collected because a rotation removes the old CA from that file.
    """

    @classmethod
    def from_now(cls, connection: Path) -> TrailScope:
        """Return a scope that ignores the audit lines that the nodes have written so far.

        It blocks while it asks each node, and raises AdminError if a request fails.
        """
        client = AdminClient.from_connection(connection)
        after = {node: checkpoint(client, node) for node in client.nodes}
        return cls(after, set(client.authorities))


class Trails:
    """The trails of one vault, within a scope."""

    def __init__(self, connection: Path, scope: TrailScope) -> None:
        self._connection = connection
        self._scope = scope
        self._read = dict(scope.after)
        self.earlier: list[Line] = []
        """The lines that were read during the run.

        They are kept because a node that is replaced loses its trail.
        """
        self.exported: list[bytes] = []
        """The members' trails after the run."""

    @property
    def by_node(self) -> dict[int, list[Line]]:
        """The exported lines of each member."""
        found: dict[int, list[Line]] = {}
        for line in parsed(self.exported):
            found.setdefault(line.node, []).append(line)
        return found

    def write(self, path: Path) -> None:
        """Write the exported lines."""
        path.write_bytes(b"".join(data + b"\n" for data in self.exported))

    async def follow(self) -> None:
        """Read new lines until cancelled."""
        await asyncio.to_thread(self._connect)
        while True:
            await asyncio.sleep(FOLLOW_S)
            await asyncio.to_thread(self._read_new)

    def _connect(self) -> AdminClient:
        """Read the connection file again, and note the authorities that it trusts now."""
        client = AdminClient.from_connection(self._connection)
        self._scope.authorities.update(client.authorities)
        return client

    def _read_new(self) -> None:
        client = self._connect()
        for node in client.nodes:
            with suppress(AdminError):
                while lines := parsed(read_page(client, node, self._read.get(node, 0))):
                    self.earlier += lines
                    self._read[node] = lines[-1].seq

    def export(self, beyond: Mapping[int, int]) -> list[str]:
        """Export and verify the trails, and return the violations. It blocks.

        It first waits until the trails reach the log index that `beyond` gives for each shard.
        """
        deadline = time.monotonic() + COMPLETE_S
        while True:
            incomplete = self._export()
            verifier = Verifier([*self._scope.authorities])
            for data in self.exported:
                verifier.add("export", data)
            for chain in verifier.chains.values():  # The lines that were left out are not missing.
                chain.pruned = max(chain.pruned, self._scope.after.get(chain.first.node, 0))
            incomplete += [
                f"{chain.name} has the events of shard {shard} only up to entry {index}"
                for chain in verifier.chains.values()
                for shard, index in enumerate(chain.through)
                if index < beyond.get(shard, 0)
            ]
            if not incomplete or time.monotonic() > deadline:
                errors = [each.text for each in verifier.finish() if each.level != "note"]
                return [f"trail (audit): {each}" for each in incomplete + errors]
            time.sleep(POLL_S)

    def _export(self) -> list[str]:
        """Read each trail up to a new checkpoint; returns the errors of the nodes."""
        client, errors = self._connect(), []
        self.exported = []
        for node in client.nodes:
            try:
                self.exported += read_node(client, node, self._scope.after.get(node, 0))
            except AdminError as error:
                errors.append(str(error))
        return errors
