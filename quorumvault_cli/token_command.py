"""`--token-command`: a shell command that prints the account's token.

Its output is a secret, and its text may contain one, so no message repeats either (I11). For the
same reason, only a terminal gets what it writes to stderr. It cannot read stdin, which may carry
the password.
"""

from __future__ import annotations

import os
import selectors
import subprocess
import time
from threading import Event
from typing import Final, Self

from msgspec import Struct

from quorumvault.errors import Denied
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import decode_text, parse_token
from quorumvault_engines.processes import kill_session

MAX_OUTPUT_BYTES: Final = 64 * 1024
REUSE_S: Final = 30.0
"""How long one token is used. A backup can take longer than a token is valid."""

_POLL_S: Final = 0.02
_NOT_FOUND: Final = 127  # the exit status that POSIX gives the shell
_OUTPUT: Final = "the output of --token-command"


class TokenCommand(Struct, frozen=True):
    """A token command, with the working directory and the PATH that it was first given with.

    Both are saved, because they are different when cron runs the command.
    """

    text: str
    folder: str
    path: str

    @classmethod
    def here(cls, text: str) -> Self:
        """Return the command with the current working directory and PATH."""
        return cls(text, os.getcwd(), os.environ.get("PATH", os.defpath))  # noqa: PTH109


class CommandTokens:
    """A token function for the SDK. The command runs at the first call, and when its token is old.

    Raises:
        Denied: the command fails, takes over `timeout_s`, or prints something other than a token.

    """

    def __init__(self, command: TokenCommand, timeout_s: float) -> None:
        self._command = command
        self._timeout_s = timeout_s
        self._token = ""
        self._fetched_s = 0.0

    def __call__(self) -> str:
        """Return the account's token, running the command again if the last token is old."""
        # The system clock also advances while a laptop sleeps.
        if not self._token or abs(time.time() - self._fetched_s) >= REUSE_S:
            self._token = fetch_token(self._command, self._timeout_s)
            self._fetched_s = time.time()
        return self._token


def fetch_token(command: TokenCommand, timeout_s: float, stop: Event | None = None) -> str:
    """Run the command once; raises Denied. A service passes `stop`, which ends the command."""
    output = _run(command, timeout_s, stop)
    if not output.strip():
        raise _failed("printed nothing")
    try:
        return parse_token(decode_text(output, _OUTPUT), _OUTPUT)
    except InputError:
        raise _failed("printed something other than one JWT") from None


def _failed(what: str) -> Denied:
    return Denied(f"--token-command {what}; run it in a terminal: it must print only the token")


def _run(command: TokenCommand, timeout_s: float, stop: Event | None) -> bytes:
    # On a terminal it may ask the user. Elsewhere it gets its own session, to be killed as a whole.
    attended = stop is None and os.isatty(2)
    try:
        process = subprocess.Popen(
            ["/bin/sh", "-c", command.text],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=None if attended else subprocess.DEVNULL,
            cwd=command.folder if os.access(command.folder, os.X_OK) else "/",
            env=os.environ | {"PATH": command.path},
            start_new_session=not attended,
        )
    except OSError as error:
        raise _failed(f"could not be started ({error.strerror})") from None
    with process:
        try:
            output = _read(process, timeout_s, stop or Event())
        except BaseException:
            if attended:
                process.kill()
            else:
                kill_session(process.pid)
            raise
    if stop is not None:  # A service runs it again and again, so its children would pile up.
        kill_session(process.pid)
    if process.returncode == _NOT_FOUND:
        raise _failed("names a program that was not found")
    if process.returncode < 0:
        raise _failed(f"was killed by signal {-process.returncode}")
    if process.returncode:
        raise _failed(f"failed with exit code {process.returncode}")
    return output


def _read(process: subprocess.Popen[bytes], timeout_s: float, stop: Event) -> bytes:
    """Read the command's output until the command exits.

    This does not wait for the pipe to close, because a background process that the command has
    started may keep it open.
    """
    output, deadline_s = b"", time.monotonic() + timeout_s
    with selectors.DefaultSelector() as selector:
        if process.stdout is not None:
            selector.register(process.stdout, selectors.EVENT_READ)
        while time.monotonic() < deadline_s and not stop.is_set():
            has_ended = process.poll() is not None
            ready = selector.select(0 if has_ended else _POLL_S)
            if has_ended and not ready:
                return output
            for key, _ in ready:
                output += (part := os.read(key.fd, MAX_OUTPUT_BYTES))
                if not part:
                    selector.unregister(key.fileobj)
            if len(output) > MAX_OUTPUT_BYTES:
                raise _failed(f"printed over {MAX_OUTPUT_BYTES // 1024} KiB")
    raise _failed(f"did not end within {timeout_s:g} s")
