"""The Node test of docs/apps/chaos-tests.md passes in a demo with sign-in limits and a webhook."""

from __future__ import annotations

import os
import socket
import sys

import pytest

from clients.tests.typescript_project import install, run
from tests.support.docs.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.gate]


def test_the_node_test_of_the_manual_passes(tmp_path):
    _, program, command = blocks("docs/apps/chaos-tests.md")["Sign-in limits and webhooks"]
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    install(tmp_path)
    (tmp_path / "sign-in.test.mjs").write_text(program.replace("3000", port))
    variables = {"PATH": f"{sys.prefix}/bin:{os.environ['PATH']}", "XDG_STATE_HOME": str(tmp_path)}
    assert " pass 1\n" in run(tmp_path, "sh", "-c", command.replace("3000", port), **variables)
