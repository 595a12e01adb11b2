"""A connection that was closed twice can still be aborted, even in the Python of Debian 12."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys

from cluster.transport.abort import abort_transport
from tests.support import ROOT

PYTHON = shutil.which("/usr/bin/python3") or sys.executable
"""The system's Python; that of Debian 12 has the fault."""
SOURCE = ROOT / "cluster" / "transport" / "abort.py"
TWICE = f"""
import asyncio, importlib.util, socket, ssl
spec = importlib.util.spec_from_file_location("abort_transport", {str(SOURCE)!r})
module = importlib.util.module_from_spec(spec)
spec.loader.exec_module(module)
from asyncio.sslproto import SSLProtocol

async def main():
    made = SSLProtocol(asyncio.get_running_loop(), asyncio.Protocol(), ssl.create_default_context(),
                       None, server_hostname="localhost")
    transport = made._get_app_transport()
    transport.close()
    transport.close()
    module.abort_transport(transport)
    assert transport.is_closing()

asyncio.run(main())
"""


def test_the_system_python_aborts_a_transport_that_was_closed_twice_without_an_error():
    command = [PYTHON, "-c", TWICE]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (0, "")


class Lost(asyncio.Transport):
    """A TLS transport that was closed twice, in the state in which Python 3.11.2 leaves it."""

    def abort(self) -> None:
        raise AttributeError("'NoneType' object has no attribute '_abort'")


def test_aborting_a_transport_without_a_socket_does_nothing():
    abort_transport(Lost())
    abort_transport(None)


def test_any_other_transport_is_aborted():
    class Open(asyncio.Transport):
        aborted = 0

        def abort(self) -> None:
            self.aborted += 1

    transport = Open()
    abort_transport(transport)
    assert transport.aborted == 1
