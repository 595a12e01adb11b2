"""Reads audit trails from files or from the running nodes, and verifies them."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from node.audit.lines import parse_line
from quorumvault_admin.audit import sources
from quorumvault_admin.audit.verify import Chain, Finding, Verifier
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError, InvalidInputError
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from cryptography import x509

    from node.audit.lines import Line


class Reader:
    """Reads audit lines from the given files or, without files, from the vault's nodes.

    If a node does not answer, its error is passed to `report`, and the other nodes are still read.
    """

    def __init__(
        self,
        files: Sequence[Path],
        connection: Path | None,
        node: int | None,
        report: Callable[[str], None],
    ) -> None:
        self._report = report
        self._files = files
        self._client = None if connection is None else AdminClient.from_connection(connection)
        self.nodes: list[int] = []
        self.unanswered: dict[int, AdminError] = {}
        if self._client is not None:
            self.nodes = list(self._client.nodes) if node is None else [node]
            self._client.require(self.nodes[0])
        elif node is not None:
            raise InvalidInputError("--node needs --connection")
        elif not files:
            raise InvalidInputError("give --connection, or files of 'quorumvault audit export'")

    def authorities(self, files: Sequence[Path]) -> list[x509.Certificate]:
        """Return the CA certificates in `files`, and those that the connection file trusts."""
        found = [each for path in files for each in read_certificates(path, "--ca")]
        if self._client is not None:
            found += self._client.authorities
        if not found:
            raise InvalidInputError("give --ca or --connection, to check the signatures")
        return found

    def rows(self, after: int = 0) -> Iterator[tuple[str, bytes]]:
        """Yield (place, line) for each audit line; the place is FILE:NUMBER or a node's URL."""
        for path in self._files:
            yield from sources.read_file(path)
        if self._client is not None and not self._files:
            for node in self.nodes:
                with self._asking(node):
                    for data in sources.read_node(self._client, node, after):
                        yield self._client.nodes[node].admin, data

    def lines(self) -> Iterator[Line]:
        """Yield the lines of all trails."""
        for place, data in self.rows():
            if line := parse_line(data):
                yield line
            else:
                self._report(f"{place}: not a whole audit line")

    def verify(self, authority_files: Sequence[Path]) -> tuple[list[Chain], list[Finding]]:
        """Check all lines. Return the trails that were read, and the findings."""
        verifier = Verifier(self.authorities(authority_files))
        for place, data in self.rows():
            verifier.add(place, data)
        if not verifier.chains:
            return [], []
        findings = [*self._compare_ends(verifier), *verifier.finish()]
        findings += [Finding("incomplete", f"node {each} was not read") for each in self.unanswered]
        return list(verifier.chains.values()), findings

    def _compare_ends(self, verifier: Verifier) -> Iterator[Finding]:
        """Compare the end of each trail in the files with the end of the node's own trail."""
        if self._client is None:
            yield Finding("note", "only --connection shows whether later lines exist")
            return
        for node in self.nodes if self._files else ():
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
            self._report(str(error))
            self.unanswered[node] = error
