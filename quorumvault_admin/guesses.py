"""Asks the nodes where their guesses and refused requests come from."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from node.monitoring.guess_sources import BusiestSources, merged
from quorumvault_admin.errors import AdminError

if TYPE_CHECKING:
    from quorumvault_admin.client import AdminClient


def busiest_sources(client: AdminClient) -> tuple[BusiestSources, list[AdminError]]:
    """Ask all nodes which client addresses send the most guesses and refused requests.

    Return the merged answers, and the errors of the nodes that failed.
    """
    reports = []
    failures = []
    with ThreadPoolExecutor() as pool:
        answers = [
            pool.submit(client.ask, node, "GET", "/v1/guesses", BusiestSources)
            for node in client.nodes
        ]
    for answer in answers:
        try:
            reports.append(answer.result())
        except AdminError as error:
            failures.append(error)
    return merged(reports), failures
