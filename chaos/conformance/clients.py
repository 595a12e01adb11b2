"""Two ways to give tasks to a client: start it as a program, or let it fetch them over HTTP."""

from __future__ import annotations

import asyncio
import html
import json
import os
import queue
import selectors
import subprocess
import tempfile
import threading
import time
import urllib.parse
from typing import Final, get_args

import msgspec
from aiohttp import web

from chaos.conformance.contract import (
    CONTRACT,
    MAX_RESULT_BYTES,
    Mistake,
    Outcome,
    Result,
    Task,
    decode_result,
)
from chaos.conformance.listeners import read_body
from quorumvault_engines.processes import kill_session

POLL_S: Final = 0.02
FAREWELL_S: Final = 10.0
"""How long to wait, after the last task, for a remote client to learn that no task is left."""
SHOWN_CHARS: Final = 400
"""The most characters of a program's output that a report quotes."""

_RULE: Final = "Read the task from stdin, and print the result as the last line of stdout."


class CannotStartError(Exception):
    """The shell cannot find or execute the client."""


class Program:
    """A client under test that is started as a shell command, once for each task."""

    def __init__(self, command: str, timeout_s: float) -> None:
        self._command, self._timeout_s = command, timeout_s
        self._process: subprocess.Popen[bytes] | None = None
        self._killed = False

    def run(self, task: Task) -> Result:
        """See `Client.run`; also raises CannotStartError."""
        self._killed = False
        code, stdout, stderr = self._execute(task)
        if self._killed:
            return Result("unavailable")
        said = stderr.decode(errors="replace").strip()[-SHOWN_CHARS:]
        if code in {126, 127}:
            raise CannotStartError(said or f"exit code {code}")
        line = stdout.strip().rpartition(b"\n")[2]
        try:
            result = decode_result(line)
        except ValueError as error:
            shown = line.decode(errors="replace")[:SHOWN_CHARS]
            what = f"printed {shown!r}, which is no result ({error})" if line else "printed nothing"
            raise Mistake(
                f"it {what}; exit code {code}, stderr: {said or 'empty'}", _RULE, CONTRACT
            ) from error
        return msgspec.structs.replace(result, message=result.message or said)

    def kill(self) -> None:
        """Kill the program and its children."""
        self._killed = True
        if self._process is not None and self._process.returncode is None:
            kill_session(self._process.pid)

    def _execute(self, task: Task) -> tuple[int, bytes, bytes]:
        with tempfile.TemporaryFile() as stdin:
            stdin.write(msgspec.json.encode(task) + b"\n")
            stdin.seek(0)
            process = self._process = subprocess.Popen(  # noqa: S602 - the user's own command
                self._command,
                shell=True,
                stdin=stdin,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        with process:
            try:
                stdout, stderr = self._read(process)
            except BaseException:
                self.kill()
                raise
        return process.returncode, stdout, stderr

    def _read(self, process: subprocess.Popen[bytes]) -> list[bytes]:
        """Read the program's output until it exits, and return the ends of stdout and stderr.

        It does not wait for the pipes to close, because a build tool's daemon may keep them open.
        """
        deadline = time.monotonic() + self._timeout_s
        ends = {pipe.fileno(): b"" for pipe in (process.stdout, process.stderr) if pipe}
        with selectors.DefaultSelector() as selector:
            for pipe in ends:
                selector.register(pipe, selectors.EVENT_READ)
            while time.monotonic() < deadline:
                ended = process.poll() is not None
                ready = selector.select(0 if ended else POLL_S)
                if ended and not ready:
                    return list(ends.values())
                for key, _ in ready:
                    chunk = os.read(key.fd, MAX_RESULT_BYTES)
                    ends[key.fd] = (ends[key.fd] + chunk)[-MAX_RESULT_BYTES:]
                    if not chunk:
                        selector.unregister(key.fd)
        raise Mistake(
            f"it did not end within {self._timeout_s:g} s (--timeout)",
            "Give up after 30 s, print the result and exit.",
            CONTRACT,
        )


class Remote:
    """A client in an emulator or a browser, or a person: `GET /task`, `POST /result/{id}`."""

    def __init__(self, timeout_s: float | None) -> None:
        self._timeout_s = timeout_s
        self._task: Task | None = None
        self._results: queue.SimpleQueue[Result] = queue.SimpleQueue()
        self._over = False
        self._told = threading.Event()

    def run(self, task: Task) -> Result:
        """Offer the task to the client, and wait for its result.

        After the time limit it raises TimeoutError, which ends the test, because a client that is
        still working would disturb the next task.
        """
        self._task = task
        try:
            return self._results.get(timeout=self._timeout_s)
        except queue.Empty:
            raise TimeoutError(f"no result for task {task.id} ({task.scenario})") from None

    def kill(self) -> None:
        """Do nothing, because a remote client cannot be killed. It gives up by itself."""

    def finish(self) -> None:
        """Tell the client that no task is left."""
        self._over = True
        self._told.wait(FAREWELL_S)

    async def handle(self, request: web.BaseRequest) -> web.Response:
        """Answer the client, or the browser of a person."""
        if request.method == "POST" and request.path.startswith(("/result/", "/form/")):
            return self._accept(request.path, await read_body(request, MAX_RESULT_BYTES))
        if request.method != "GET" or request.path not in {"/", "/task"}:
            return web.Response(status=404, text="use GET /task, POST /result/{id}, or GET /\n")
        while self._task is None and not self._over:  # noqa: ASYNC110 - set by another thread
            await asyncio.sleep(POLL_S)
        if self._task is None:
            self._told.set()
            if request.path == "/task":
                return web.Response(status=204)
            return web.Response(text="No task is left. The report is in the terminal.\n")
        if request.path == "/task":
            return web.json_response(text=msgspec.json.encode(self._task).decode())
        return web.Response(text=_page(self._task), content_type="text/html")

    def _accept(self, path: str, body: bytes) -> web.Response:
        _, kind, number = path.split("/", 2)
        if self._task is None or number != str(self._task.id):
            return web.Response(status=409, text="that is not the open task; GET /task has it\n")
        try:
            if kind == "form":
                fields = dict(urllib.parse.parse_qsl(body.decode()))
                features = {"features": fields["features"].split()} if "features" in fields else {}
                result = msgspec.convert(fields | features, Result, strict=False)
            else:
                result = decode_result(body)
        except ValueError as error:
            return web.Response(status=400, text=f"that is no result: {error}; send it again\n")
        self._task = None
        self._results.put(result)
        if kind == "form":
            return web.Response(status=303, headers={"Location": "/"})
        return web.Response(status=204)


def _page(task: Task) -> str:
    fields = json.dumps(msgspec.to_builtins(task), indent=1, ensure_ascii=False)
    outcomes = "".join(f"<option>{each}</option>" for each in get_args(Outcome))
    return f"""<!doctype html><html lang="en"><title>quorumvault conformance</title>
<h1>{task.scenario}: {task.operation}</h1>
<p>Restart your app, do this task in it, and enter what it shows.
Clear its data if the device is new.
<form method="post" action="/form/{task.id}" autocomplete="off">
<p><label>outcome <select name="outcome">{outcomes}</select></label>
<p><label>backup_key <input name="backup_key" size="64"></label>
<p><label>guesses_remaining <input name="guesses_remaining" type="number"></label>
<p><label>features, with spaces between them <input name="features" size="64"></label>
<p><button>Send</button></form>
<pre style="white-space: pre-wrap">{html.escape(fields)}</pre>"""
