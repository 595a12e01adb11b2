"""The input of an `audit` command: its files if it has any, otherwise the running nodes."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

import typer
from cryptography import x509

from node.audit.lines import parse_line
from quorumvault.admin.audit import sources
from quorumvault.admin.audit.verify import Finding
from quorumvault.admin.client import AdminClient
from quorumvault.admin.errors import (
    AdminError,
)
from quorumvault.cli.exits import Exit, Failure, exit_code
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from node.audit.lines import Line
    from quorumvault.admin.audit.verify import Verifier


class Reader:
    """A node that does not answer is reported on stderr, and the others are still read."""

    def __init__(self, files: Sequence[Path], connection: Path | None, node: int | None) -> None:
        self._files = files
        self._client = None if connection is None else AdminClient.from_connection(connection)
        self._nodes: list[int] = []
        self.unanswered: dict[int, AdminError] = {}
        if self._client is not None:
            self._nodes = list(self._client.nodes) if node is None else [node]
            self._client.require(self._nodes[0])
        elif node is not None:
            raise Failure("--node needs --connection", Exit.USAGE)
        elif not files:
            raise Failure("give --connection, or files of 'quorumvault audit export'", Exit.USAGE)

    def authorities(self, files: Sequence[Path]) -> list[x509.Certificate]:
        """The certificates in these files, and those that the connection file trusts."""
        found = [each for path in files for each in read_certificates(path, "--ca")]
        if self._client is not None:
            trusted = self._client.context.get_ca_certs(binary_form=True)
            found += map(x509.load_der_x509_certificate, trusted)
        if not found:
            raise Failure("give --ca or --connection, to check the signatures", Exit.USAGE)
        return found

    def rows(self, after: int = 0) -> Iterator[tuple[str, bytes]]:
        """Every line with its place."""
        for path in self._files:
            yield from sources.read_file(path)
        if self._client is not None and not self._files:
            for node in self._nodes:
                with self._asking(node):
                    for data in sources.read_node(self._client, node, after):
                        yield self._client.nodes[node].admin, data

    def distinct(self, wanted: Callable[[Line], bool]) -> Iterator[Line]:
        """The wanted lines, without repeated ones and other nodes' copies of an event."""
        seen: set[str] = set()
        for place, data in self.rows():
            line = parse_line(data)
            if line is None:
                typer.echo(f"{place}: not a whole audit line", err=True)
                continue
            name = f"{line.life} {line.id}" if line.record else line.hash
            if wanted(line) and name not in seen:
                seen.add(name)
                yield line

    def compare_ends(self, verifier: Verifier) -> Iterator[Finding]:
        """Compare the ends of the files' trails with the nodes."""
        if self._client is None:
            yield Finding("note", "only --connection shows whether later lines exist")
            return
        for node in self._nodes if self._files else ():
            with self._asking(node):
                oldest = sources.parsed(sources.read_page(self._client, node, 0))
                chain = verifier.chains.get((oldest[0].life, node)) if oldest else None
                if chain is None:
                    yield Finding("incomplete", f"node {node}: the files have none of its lines")
                    continue
                own = sources.read_page(self._client, node, max(0, chain.last.seq - 1))
                verifier.compare(chain, sources.parsed(own))

    @contextmanager
    def _asking(self, node: int) -> Iterator[None]:
        try:
            yield
        except AdminError as error:
            typer.echo(str(error), err=True)
            self.unanswered[node] = error

    def exit_if_unanswered(self) -> None:
        """End the command with an exit code if a node was not read."""
        if failed := list(self.unanswered.values()):
            some = len(failed) < len(self._nodes)
            raise typer.Exit(Exit.DEGRADED if some else exit_code(failed[0]))
