"""Asks the nodes where their guesses come from."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from node.monitoring.guess_sources import BusiestSources, GuessSource, busiest
from quorumvault_admin.errors import AdminError

if TYPE_CHECKING:
    from quorumvault_admin.client import AdminClient


def busiest_sources(client: AdminClient) -> tuple[list[GuessSource], list[AdminError]]:
    """Return the busiest sources of the whole vault, and the errors of the nodes that failed."""
    sources: list[GuessSource] = []
    failures = []
    with ThreadPoolExecutor() as pool:
        answers = [
            pool.submit(client.ask, node, "GET", "/v1/guesses", BusiestSources)
            for node in client.nodes
        ]
    for answer in answers:
        try:
            sources += answer.result().sources
        except AdminError as error:
            failures.append(error)
    return busiest(sources), failures
