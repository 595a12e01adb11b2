"""The TypeScript package on its real hosts, driven through test/drivers/faults.js."""

from __future__ import annotations

import json
import os
import subprocess
import threading
import time
from contextlib import contextmanager

from chaos.conformance.listeners import Listeners
from chaos.conformance.other_device import OtherDevice
from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import Reply
from clients.tests.support import ROOT
from cluster.transport.certificates import create_authority

PACKAGE = ROOT / "clients/typescript"
PASSWORD = "correct horse"
KEY = list(range(32))
CALL_TIMEOUT_S = 120
FOR_EVER_S = 3_600

PATHS = {
    "vault": "/v1/vault$",
    "record": "/v1/record$",
    "attempt": "/v1/attempts$",
    "proof": "/proof$",
    "start": "/v1/registrations$",
    "put": "/v1/registrations/[^/]+$",
    "activation": "/activation$",
}
"""The steps of the protocol, and the URLs of their requests."""


@contextmanager
def node_device(*options):
    """A function that calls a method of the device in a Node process."""
    command = ["node", *options, PACKAGE / "test/drivers/faults-node.js"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def device(method, argument=None):
            process.stdin.write(json.dumps([method, argument]).encode() + b"\n")
            process.stdin.flush()
            return json.loads(process.stdout.readline())

        try:
            yield device
        finally:
            process.kill()


def page_device(page):
    """The same for a page that lies beside the package's folder, which is named `package`."""
    page.evaluate("""async () => {
        const sdk = await import("./package/dist/browser.js");
        const { createDevice } = await import("./package/test/drivers/faults.js");
        window.device = createDevice(sdk, (name) => new sdk.IndexedDbStorage(name));
    }""")
    program = "([method, argument]) => device[method](argument)"
    return lambda method, argument=None: page.evaluate(program, [method, argument])


@contextmanager
def listening(folder):
    """Five TLS listeners, whose vault each test replaces."""
    listeners = Listeners(HonestVault(), folder, create_authority("test"))
    try:
        listeners.start()
        yield listeners
    finally:
        listeners.stop()


class User:
    """An account in a new vault, and a device that has no state for it."""

    def __init__(self, device, listeners) -> None:
        self.device, self._listeners = device, listeners
        self.vault = listeners.vault = HonestVault()
        self.other = OtherDevice(self.vault, hazmat_identity_ksf=False)
        self.storage = str(listeners.folder / f"{os.urandom(8).hex()}.json")
        self.connection = {
            "cluster_id": str(self.vault.cluster_id),
            "endpoints": [{"url": url, "node": n, "seat": n} for n, url in listeners.urls.items()],
            "ca_pem": listeners.ca.read_text(),
        }

    def has_key(self, guesses=10):
        self.other.register(PASSWORD.encode(), bytes(KEY))
        for _ in range(self.vault.limit - guesses):
            self.other.guess()

    def steps(self):
        """The steps that the nodes have seen."""
        return {call.step for call in self.vault.calls}

    def call(self, operation, password=PASSWORD, site=None, fault=None):
        """Make one call, and return the report of faults.js. All nodes have a step's fault."""
        arrived = threading.Event()

        def interfere(call, answer):
            reply = answer()
            if call.step != site:
                return reply
            arrived.set()
            return _spoiled(reply, fault)

        self.vault.interfere = interfere
        task = {"operation": operation, "password": password, "key": KEY, "token": "token"}
        place = {"connection": self.connection, "storage": self.storage}
        self.device("begin", task | place | {"site": site, "fault": fault, "path": PATHS.get(site)})
        # A call may need hundreds of jumps of its clock, so `wait_until` would pause too long.
        deadline = time.monotonic() + CALL_TIMEOUT_S
        while not (report := self.device("poll", arrived.is_set())):
            assert time.monotonic() < deadline, "the call does not end"
            threading.Event().wait(0.005)
        report["reached"] |= arrived.is_set()  # the call can meet the fault and end during one poll
        if site in PATHS:
            self._listeners.disconnect()
        self.vault.interfere = None
        return report


def _spoiled(reply, fault):
    """What the client gets after the node has done what it was asked to."""
    return {
        "fail": None,
        "hang": Reply(reply.status, reply.body, delay_s=FOR_EVER_S),
        "cancel": Reply(reply.status, reply.body, delay_s=FOR_EVER_S),
        "trickle": Reply(reply.status, reply.body, drip_s=1),
        "nonsense": Reply(200, b"<html>\xff"),
    }[fault]
