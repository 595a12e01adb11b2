"""Reads, searches and verifies the audit trails in files or on the running nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import islice
from typing import TYPE_CHECKING

from node.audit.lines import MAX_TEXT, parse_line
from node.monitoring.untrusted import cut
from quorumvault_admin.audit import sources
from quorumvault_admin.audit.files import oldest_first, read_file
from quorumvault_admin.audit.verify import Chain, Finding, Verifier
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError, InvalidInputError, NotFoundError
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from pathlib import Path

    from cryptography import x509

    from node.audit.lines import Line
    from node.audit.search import Search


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
            yield from read_file(path)
        if self._client is not None and not self._files:
            for node in self.nodes:
                with self._asking(node), self._client.keeping_connection(node):
                    for data in sources.read_node(self._client, node, after, self._report):
                        yield self._client.nodes[node].admin, data

    def search(self, search: Search, last: int) -> Iterator[Line]:
        """Yield at least the newest `last` matching lines of each trail, or all if `last` is 0.

        The result also has the lines that show where each trail begins and where it has lost lines.
        It may include lines that do not match, and is not sorted. All nodes are asked at the same
        time.
        """
        if self._client is None or self._files:
            yield from self._parsed(self.rows())
            return
        with ThreadPoolExecutor(len(self.nodes)) as threads, ExitStack() as connections:
            for node in self.nodes:
                connections.enter_context(self._client.keeping_connection(node))
            searches = [self._search_node(self._client, node, search, last) for node in self.nodes]
            while any(found := list(threads.map(_next_lines, searches))):
                yield from (line for lines in found for line in lines)

    def _search_node(
        self, client: AdminClient, node: int, search: Search, last: int
    ) -> Iterator[Line]:
        with self._asking(node):
            first, problem = None, ""
            try:
                for page in sources.search_node(client, node, search, last):
                    yield from page.lines
                    first, problem = page.first, problem or page.problem
            except NotFoundError:  # A node of 0.10.0 cannot search.
                place = client.nodes[node].admin
                yield from self._parsed((place, data) for data in sources.read_node(client, node))
            if first is not None:
                yield first
            if problem:
                self._report(f"{client.label(node)}: {cut(problem, MAX_TEXT)}")

    def _parsed(self, rows: Iterable[tuple[str, bytes]]) -> Iterator[Line]:
        for place, data in rows:
            if line := parse_line(data):
                yield line
            else:
                self._report(f"{place}: not a whole audit line")

    def verify(self, authority_files: Sequence[Path]) -> tuple[list[Chain], list[Finding]]:
        """Check all lines. Return the trails that were read, and the findings."""
        verifier = Verifier(self.authorities(authority_files))
        self._files = oldest_first(self._files)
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


def _next_lines(lines: Iterator[Line]) -> list[Line]:
    return list(islice(lines, sources.PAGE_LINES))
