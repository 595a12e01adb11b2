"""Gives tasks of the conformance contract to the package of each language, and can kill it.

The drivers also know `encrypt` and `decrypt`, with the further fields of `FileTask`. Those of
the three packages know `add-passkey` and `use-passkey`, with the fields of `PasskeyTask`.
"""

from __future__ import annotations

import base64
import contextlib
import shlex
import ssl
import sys
import threading
from pathlib import Path

import msgspec
from msgspec.structs import replace

from chaos.conformance.clients import Program
from chaos.conformance.contract import Result, Task
from chaos.local.forwarder import forward
from quorumvault import file_encryption
from tests.support import ROOT

TASK_TIMEOUT_S = 120
KOTLIN_BUILD = ROOT / "clients/kotlin/build"
JAVA = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
KOTLIN = (*JAVA, "-cp", f"{KOTLIN_BUILD}/*:{KOTLIN_BUILD}/lib/*", "tests.DriverKt")


class FileTask(Task, frozen=True, kw_only=True):
    source: str
    target: str
    associated_data: str


class PasskeyTask(Task, frozen=True, kw_only=True):
    blob: str
    """The path of its file."""
    secret: str
    """In hex. The driver's authenticator gives the salt XOR these 32 bytes as its output."""


class Driver(Program):
    """A program that is started for each task."""

    def __init__(self, *command) -> None:
        super().__init__(shlex.join(map(str, command)), TASK_TIMEOUT_S)


class Python(Driver):
    def __init__(self) -> None:
        super().__init__(sys.executable, ROOT / "docs/examples/conformance_client.py")

    def run(self, task):
        if not isinstance(task, FileTask):
            return super().run(task)
        convert = getattr(file_encryption, f"{task.operation}_file")
        with Path(task.source).open("rb") as source, Path(task.target).open("wb") as target:
            convert(bytes.fromhex(task.backup_key), source, target, task.associated_data)
        return Result("ok")


class Chromium:
    """A new tab for each task. Its storage is the state file that the other languages use."""

    PERFORM = """async (task) => {
        const sdk = await import("./dist/browser.js");
        const { cipherOf, perform } = await import("./test/drivers/conformance.js");
        if (!task.source) {
            return perform(sdk, task, { tryLock: async () => () => {}, load, save });
        }
        const source = await fetch(`data:;base64,${await readSource()}`);
        const target = await new Response(source.body.pipeThrough(cipherOf(sdk, task))).bytes();
        await writeTarget(btoa(Array.from(target, (byte) => String.fromCharCode(byte)).join("")));
        return { outcome: "ok" };
    }"""
    START = f"""(task) => {{
        ({PERFORM})(task)
            .catch((error) => ({{ outcome: "error", message: String(error) }}))
            .then((result) => {{ window.result = JSON.stringify(result); }});
    }}"""

    def __init__(self, context, url) -> None:
        self._context, self._url = context, url
        self._killed = threading.Event()

    def run(self, task):
        self._killed.clear()
        with self._context.new_page() as page:
            for name, function in self._functions(task).items():
                page.expose_function(name, function)
            page.goto(self._url)
            page.evaluate(self.START, msgspec.to_builtins(task))
            while not self._killed.is_set():
                if result := page.evaluate("window.result"):
                    return msgspec.json.decode(result, type=Result)
                page.wait_for_timeout(20)  # lets the page call the functions
        return Result("unavailable")

    def kill(self):
        self._killed.set()

    def _functions(self, task):
        state = Path(task.state_dir, "state.json")
        return {
            "load": lambda: state.read_text() if state.exists() else None,
            "save": lambda text: self._killed.is_set() or state.write_text(text),
            "readSource": lambda: base64.b64encode(Path(task.source).read_bytes()).decode(),
            "writeTarget": lambda text: Path(task.target).write_bytes(base64.b64decode(text)),
        }


class WithoutTls:
    """Swift cannot pin an authority on Linux, so it reaches the nodes through forwarders."""

    def __init__(self, driver, vault) -> None:
        self._driver, self._vault, self.kill = driver, vault, driver.kill

    def run(self, task):
        tls, stack = ssl.create_default_context(cafile=task.ca_file), contextlib.AsyncExitStack()

        def forwarded(endpoint):
            forwarder = forward(endpoint.url.removeprefix("https://"), tls)
            return replace(endpoint, url=self._vault.call(stack.enter_async_context(forwarder)))

        try:
            endpoints = tuple(map(forwarded, task.endpoints))
            return self._driver.run(replace(task, endpoints=endpoints, ca_file=None, ca_pem=None))
        finally:
            self._vault.call(stack.aclose())
