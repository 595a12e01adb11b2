"""The requests and TLS connections of a new device in each language, as real nodes see them.

With -s, the test prints the figures of docs/reference/performance.md.
"""

from __future__ import annotations

import http.client
import json
import os
import socket
import ssl
from collections import Counter
from contextlib import AsyncExitStack, closing, contextmanager
from pathlib import Path

import msgspec
import pytest

from chaos.conformance.contract import Task
from quorumvault_admin import app_file
from tests.support.waiting import wait_until
from tools.bench.relay import counting_relays

pytestmark = [pytest.mark.slow, pytest.mark.gate, pytest.mark.timeout(1800)]

ACCOUNTS = 5
"""A client asks further nodes if one is slow, as on a busy machine, so the leanest call counts."""

PINNING = ("python", "node", "kotlin")


class Logs:
    """The requests in the logs of all nodes."""

    def __init__(self, vault) -> None:
        self._vault, self._seen = vault, Counter()

    def new_routes(self):
        """Count the routes of the requests since the last call."""
        mark = os.urandom(8).hex()
        for node in self._vault.ids:
            self._write_out(node, mark)
        logs = (node.log.read_text() for node in self._vault.cluster.nodes.values())
        lines = (line for log in logs for line in log.splitlines() if '"route"' in line)
        routes = Counter(json.loads(line)["route"] for line in lines)
        new, self._seen = routes - self._seen, routes
        return new - Counter({"GET /v1/vault": len(self._vault.ids)})

    def _write_out(self, node, mark):
        """A node writes its log in the background, so wait for the line of one more request."""
        tls = ssl.create_default_context(cafile=self._vault.ca_file)
        address = self._vault.url(node).removeprefix("https://")
        with closing(http.client.HTTPSConnection(address, context=tls)) as connection:
            connection.request("GET", "/v1/vault", headers={"X-Request-Id": mark})
            connection.getresponse().read()
        wait_until(lambda: mark in self._vault.cluster.nodes[node].log.read_text())


@contextmanager
def far_away():
    """The URL of a listener whose queue is full, so that a TCP handshake does not end.

    Five nodes on a busy machine would otherwise look like a proxy, and all get a TLS handshake.
    """
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as listener,
        socket.create_connection(listener.getsockname()),
    ):
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"


def perform(vault, driver, operation, account, folder, *, far_url):
    """Make one call on a new device, and return the number of its TLS connections."""
    folder.mkdir()
    stack = AsyncExitStack()
    file, counts = vault.call(stack.enter_async_context(counting_relays(vault.connection_file)))
    try:
        fields = app_file.content(file) | {
            "id": 0,
            "scenario": "",
            "operation": operation,
            "password": "correct horse",
            "backup_key": "07" * 32 if operation == "register" else None,
            "replace": False,
            "device": "phone",
            "state_dir": str(folder),
            "token": vault.token(account),
            "ca_file": vault.ca_file,
            "ca_pem": Path(vault.ca_file).read_text(),
        }
        if far_url:
            fields["endpoints"][-1]["url"] = far_url
        result = driver.run(msgspec.convert(fields, Task))
    finally:
        vault.call(stack.aclose())
    assert result.outcome == "ok", result.message
    return counts.handshakes


def leanest_calls(vault, driver, folder, far_url=None):
    """The fewest requests and TLS connections of each operation. Preflights are only printed."""
    logs, calls = Logs(vault), {"register": [], "recover": []}
    logs.new_routes()
    for _ in range(ACCOUNTS):
        account = os.urandom(8).hex()
        for operation, found in calls.items():
            connections = perform(
                vault, driver, operation, account, folder / (operation + account), far_url=far_url
            )
            routes = logs.new_routes()
            preflights = sum(routes[each] for each in routes if each.startswith("OPTIONS"))
            found.append((routes.total() - preflights, connections))
            print(f"\n{operation}: {found[-1]}, {preflights} preflights, {dict(routes)}")  # noqa: T201
    return {operation: min(found) for operation, found in calls.items()}


@pytest.mark.parametrize("language", PINNING)
def test_a_client_that_pins_the_authority_sends_only_what_it_needs(
    request, vault, tmp_path, language
):
    with far_away() as far_url:
        calls = leanest_calls(vault, request.getfixturevalue(language), tmp_path, far_url)
    assert calls == {"register": (6, 3), "recover": (2, 1)}


@pytest.mark.parametrize("language", ["swift", "chromium"])
def test_a_client_that_cannot_pin_sends_no_more_than_its_limit(request, vault, tmp_path, language):
    """It asks all nodes and takes the first answers, so the count depends on their order."""
    calls = leanest_calls(vault, request.getfixturevalue(language), tmp_path)
    assert calls["register"][0] <= 19
    assert calls["recover"][0] <= 7
