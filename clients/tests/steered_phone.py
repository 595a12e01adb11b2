"""An app on the Kotlin or Swift package, whose store and token function do as a test says.

The app is a program that reads and writes one JSON object on each line. It gets the orders `call`,
`cancel` and `answer`. Before each step of its real file store or its token function, it writes
`{"step": "save", "id": 7}` and blocks until the answer with that id says `how` to go on. It ends a
call with `{"result": {"kind": "storage/full", …}}`.
"""

from __future__ import annotations

import base64
import copy
import fcntl
import functools
import json
import os
import queue
import re
import resource
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from chaos.conformance.listeners import Listeners
from chaos.conformance.other_device import OtherDevice
from chaos.conformance.vault import HonestVault
from cluster.state_machine.record import state_of
from cluster.transport.certificates import create_authority
from tests.support.waiting import wait_until

PASSWORD = "correct horse"
TYPO = "correct hrose"
KEY = bytes(range(32))
TOKEN = "the.token"
SPARE_MEMORY_BYTES = 48 << 20
"""Enough for further threads, but not for the 64 MiB of Argon2id."""


@dataclass(frozen=True)
class App:
    """How to start the app; `state_key` makes it encrypt its state."""

    command: tuple[str, ...]
    tls: bool
    state_key: bytes | None = None


@dataclass(frozen=True)
class Result:
    kind: str
    message: str = ""
    charged: str = ""
    has_app_failure: bool = False
    backup_key: str | None = None

    @property
    def has_key(self):
        return self.backup_key == base64.b64encode(KEY).decode()


def undisturbed(_step):
    return {}


class SteeredPhone:
    """The running app, with a vault of its own.

    Attributes:
        steer: gets the name of each step. It returns the fields of the answer, or None to let the
            step hang until `settle`.
        steps: the names of the steps of the last call.

    """

    def __init__(self, app, process, listeners):
        self._app, self._process, self.listeners = app, process, listeners
        self._results = queue.SimpleQueue()
        self._hanging = []
        self._writing = threading.Lock()
        self._accounts = 0
        self.begin()

    def begin(self, *, guesses_left=None):
        """Go on with a new state and a new account, which has a key if it has guesses."""
        self.listeners.disconnect()
        self.vault = copy.deepcopy(_vault(has_key=guesses_left is not None))
        if guesses_left is not None:
            self.leave_guesses(guesses_left)
        self._accounts += 1
        self.state_file = self.listeners.folder / f"state-{self._accounts}"
        self.urls = dict(self.listeners.urls)
        self.steer, self.steps = undisturbed, []

    @property
    def vault(self):
        return self.listeners.vault

    @vault.setter
    def vault(self, vault):
        self.listeners.vault = vault

    @property
    def guesses_left(self):
        return state_of(self.vault.record, self.vault.limit).guesses_remaining or 0

    def leave_guesses(self, count):
        other = OtherDevice(self.vault, hazmat_identity_ksf=False)
        while self.guesses_left > count:
            other.guess()

    def call(self, operation, password=PASSWORD, *, timeout_s=60, **fields):
        connection = {
            "cluster_id": str(self.vault.cluster_id),
            "endpoints": [{"url": url, "node": n, "seat": n} for n, url in self.urls.items()],
        }
        if self._app.tls:
            connection["ca_pem"] = self.listeners.ca.read_text()
        task = {
            "operation": operation,
            "password": password,
            "backup_key": base64.b64encode(KEY).decode(),
            "force": False,
            "connection": json.dumps(connection),
            "platform_trust": not self._app.tls,
            "state_file": str(self.state_file),
            "state_key": self._app.state_key and self._app.state_key.hex(),
            "is_removable": True,
            "timeout_ms": int(timeout_s * 1000),
        }
        self.steps = []
        self.order("call", **task | fields)
        result = self._results.get(timeout=timeout_s + 30)
        assert result, "the app has ended"
        return Result(**result)

    def order(self, name, **fields):
        with self._writing:
            print(json.dumps({"order": name, **fields}), file=self._process.stdin, flush=True)

    def settle(self, *, has_lock=True):
        """End all faults, and wait until the last call has released its lock."""
        self.steer, self.vault.interfere = undisturbed, None
        self.urls = dict(self.listeners.urls)
        resource.prlimit(self._process.pid, resource.RLIMIT_AS, (-1, -1))
        while self._hanging:
            self._answer(self._hanging.pop(), {})
        wait_until(lambda: "unlock" in self.steps or not has_lock, "the app releases the lock")
        wait_until(lambda: not self.is_locked, "the lock is free")

    def limit_memory(self):
        """Let the kernel refuse the memory of Argon2id."""
        status = Path(f"/proc/{self._process.pid}/status").read_text()
        used = int(re.search(r"VmSize:\s*(\d+)", status)[1]) * 1024
        resource.prlimit(self._process.pid, resource.RLIMIT_AS, (used + SPARE_MEMORY_BYTES, -1))

    @contextmanager
    def locked(self):
        """Hold the state's lock, as another process of the app in either language would."""
        with Path(f"{self.state_file}.lock").open("a") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            yield

    @property
    def is_locked(self):
        try:
            with self.locked():
                return False
        except BlockingIOError:
            return True

    def listen(self):
        """Handle the app's messages until it ends."""
        for line in self._process.stdout:
            message = json.loads(line)
            if "result" in message:
                self._results.put(message["result"])
                continue
            self.steps.append(message["step"])
            if (fields := self.steer(message["step"])) is None:
                self._hanging.append(message["id"])
            else:
                self._answer(message["id"], fields)
        self._results.put(None)

    def _answer(self, question, fields):
        self.order("answer", id=question, **{"how": "go", "token": TOKEN} | fields)


@contextmanager
def running(app, folder):
    """Start the app and the listeners of its vault."""
    folder.mkdir(exist_ok=True)
    vault = HonestVault()
    listeners = Listeners(vault, folder, create_authority("test") if app.tls else None)
    # With one arena, the size of the process does not jump by 64 MiB when a thread starts.
    environment = os.environ | {"MALLOC_ARENA_MAX": "1"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with ExitStack() as stack:
        stack.callback(listeners.stop)
        listeners.start()
        process = stack.enter_context(subprocess.Popen(app.command, env=environment, **pipes))
        phone = SteeredPhone(app, process, listeners)
        listening = threading.Thread(target=phone.listen)
        listening.start()
        stack.callback(listening.join)
        stack.callback(process.kill)
        yield phone


@functools.cache
def _vault(*, has_key):
    vault = HonestVault(tokens=(TOKEN,))
    if has_key:
        OtherDevice(vault, hazmat_identity_ksf=False).register(PASSWORD.encode(), KEY)
    return vault
