"""Sends commands to a running demo, through the socket that its connection file names.

A connection carries one request and its answer, each as a line of JSON. The command `load` gets two
answers. The first says that the load has begun. The second is its report, and comes after the
caller has sent another line.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import sys
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from quorumvault._load_report import LoadReport  # noqa: TC001 - msgspec reads the annotations
from quorumvault_engines.inputs.files import read_json

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

Command = Literal["inject", "wait", "leader", "logs", "reuse", "load"]
Outcome = Literal["done", "broken", "refused", "denied", "failed", "unreachable"]
WEBHOOK_SECRET_FILE: Final = "tenant/webhook.secret"  # noqa: S105 - a path
EVENTS_TOKEN_FILE: Final = "tenant/events.token"  # noqa: S105 - a path
"""This file and the webhook's secret are in the folder of a demo that has a webhook."""
_CREDENTIALS: Final = struct.Struct("iII")
"""struct ucred: process, user and group."""


class Request(msgspec.Struct, frozen=True):
    """A command for a demo. Only the demo of the vault `cluster_id` accepts it."""

    cluster_id: str
    command: Command
    words: tuple[str, ...]


class Answer(msgspec.Struct, frozen=True):
    """The result of a command."""

    outcome: Outcome
    text: str
    report: LoadReport | None = None


class DemoError(Exception):
    """The test's vault is not available, has refused a command, or could not carry it out."""

    def __init__(self, text: str, outcome: Outcome = "failed") -> None:
        super().__init__(text)
        self.outcome = outcome


class RuleBroken(AssertionError):  # noqa: N818 - a failed assertion, not an error of the test
    """The vault has broken one of its guarantees while a test's simulated users called it.

    The message is the report of those calls.
    """


def user_of(peer: socket.socket) -> int:
    """Return the user id of the process at the other end of a Unix socket."""
    found = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(found)[1])


@contextmanager
def conversation(
    path: Path, command: Command, words: Sequence[str] = ()
) -> Iterator[socket.socket]:
    """Send a command to the demo that a connection file names, and yield the open socket.

    It raises DemoError or InputError.
    """
    file = read_json(path, "the connection file")
    name = file.get("control") if isinstance(file, dict) else None
    if sys.platform != "linux" or not str(name).startswith("@quorumvault-demo-"):
        raise DemoError(
            f"{path} is not the connection file of a running demo, and no other vault takes "
            "faults: start one with 'quorumvault demo --connection-file FILE', or break a Compose "
            "stack with 'chaos inject --compose FOLDER'",
            "refused",
        )
    with socket.socket(socket.AF_UNIX) as demo:
        try:
            demo.connect(str(name).replace("@", "\0"))
        except OSError as error:
            text = f"the demo of {path} has ended, or runs on another machine: start it here"
            raise DemoError(text, "unreachable") from error
        if user_of(demo) != os.geteuid():
            raise DemoError(
                f"only user {user_of(demo)}, who started the demo, may do this", "denied"
            )
        request = Request(str(file.get("cluster_id")), command, tuple(words))
        with suppress(ConnectionError):  # The demo refuses a long request before its end.
            demo.sendall(json.dumps(msgspec.to_builtins(request)).encode() + b"\n")
        yield demo


def receive(demo: socket.socket) -> Answer:
    """Wait for the next answer; raises DemoError unless the command was carried out."""
    try:
        with demo.makefile("rb") as lines:
            answer = msgspec.json.decode(lines.readline(), type=Answer)
    except (OSError, msgspec.DecodeError) as error:
        raise DemoError("the demo has ended before it answered", "unreachable") from error
    if answer.outcome not in ("done", "broken"):
        raise DemoError(answer.text, answer.outcome)
    return answer


def ask(path: Path, command: Command, words: Sequence[str] = ()) -> str:
    """Send one command, and wait for its answer; raises DemoError, InputError."""
    with conversation(path, command, words) as demo:
        return receive(demo).text
