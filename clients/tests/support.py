"""What the tests of all languages share: the conformance test, and the examples in the docs."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

ROOT = Path(__file__).parents[2]
CONFORMANCE = (str(Path(sys.executable).with_name("quorumvault")), "conformance", "-o", "json")

HOST_SCENARIOS = (
    "wrong-password,oversized-answer,lost-attempt,unsaved-recovery,token-renewal,certificate-*"
    ",final-deletion"
)
"""The scenarios that depend most on a package's own code; the others test the shared core."""

SELECTIONS = (
    pytest.param(HOST_SCENARIOS, id="host"),
    pytest.param("*", id="all", marks=[pytest.mark.search, pytest.mark.timeout(1800)]),
)
"""Values for `only`."""


def check_program(command: str, only: str, *, tls: bool = True) -> None:
    """Run the conformance test with a shell command that is started for each task."""
    with _started("--exec", command, "--only", only, *([] if tls else ["--no-tls"])) as process:
        _check_report(process, only, tls=tls)


def check_remote(perform_all: Callable[[str], object], only: str, *, tls: bool = True) -> None:
    """Run the conformance test with a client that fetches its tasks from the given URL."""
    with _started("--timeout", "120", "--only", only, *([] if tls else ["--no-tls"])) as process:
        greeting = process.stderr.readline()
        url = re.search(r"(http://\S+)/task", greeting)
        assert url, greeting
        perform_all(url[1])
        _check_report(process, only, tls=tls)


def relay(url: str, command: Sequence[str]) -> None:
    """Give all tasks at `url` to one program, which prints a result for each line that it reads."""
    address = urlsplit(url).netloc
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as driver,
        closing(HTTPConnection(address)) as tasks,
    ):
        while True:
            tasks.request("GET", "/task")
            if not (text := tasks.getresponse().read()):
                return
            task = json.loads(text)
            driver.stdin.write(json.dumps(task).encode() + b"\n")
            driver.stdin.flush()
            result = driver.stdout.readline()
            assert result, f"the driver ended in the scenario {task['scenario']}"
            tasks.request("POST", f"/result/{task['id']}", result)
            tasks.getresponse().read()


@contextmanager
def demo_for(origin: str) -> Iterator[str]:
    """Run a demo for the pages of this origin, and yield its address."""
    options = "--origin", origin, "--port", "0", "--shards", "1", "--wan", "none"
    command = "--exec", 'echo "$QUORUMVAULT_DEMO_URL"; exec cat'
    argv = [sys.executable, "-m", "quorumvault_cli", "demo", *options, *command]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as demo:
        yield demo.stdout.readline().strip()
    assert demo.returncode == 0


def tools(name: str) -> Path:
    """The folder into which clients/tools.sh installs these tools."""
    return Path(subprocess.check_output([ROOT / "clients/tools.sh", name], text=True).strip())


def first_example(page: str | Path, language: str) -> str:
    """The first block of code in this language on a page of the manual."""
    text = (ROOT / page).read_text()
    return re.search(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)[1]


@contextmanager
def _started(*options: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [*CONFORMANCE, *options], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def _check_report(process: subprocess.Popen[str], only: str, *, tls: bool) -> None:
    stdout, stderr = process.communicate()
    assert stdout, stderr
    report = json.loads(stdout)
    failures = [
        "\n".join([f"{each['name']}: {each['mistake']}", *each["trace"]])
        for each in report["scenarios"]
        if each["result"] == "failed"
    ]
    assert not failures, "\n\n".join(failures)
    assert report["passed"] > 0
    assert [name for name, declared in report["features"].items() if not declared] == []
    if only == "*":
        skipped = [each["name"] for each in report["scenarios"] if each["result"] == "skipped"]
        assert [name for name in skipped if tls or not name.startswith("certificate-")] == []
