"""Runs `ssh -s HOST sftp`, as `sftp` and restic do, and speaks SFTP over its input and output.

`ssh` gets no terminal. It asks through `ASKPASS`, which passes each prompt to this module.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import paramiko  # type: ignore[import-untyped]

from quorumvault.backup.errors import StorageDenied
from quorumvault.backup.storage import ssh_errors
from quorumvault.backup.storage.ssh_command import (
    Command,
    NotWithSshError,
    as_bytes,
    find_ssh,
    kill,
)

if TYPE_CHECKING:
    from quorumvault.backup.storage.urls import StorageUrl

ASKPASS: Final = r"""#!/bin/sh
[ "${SSH_ASKPASS_PROMPT:-}" != none ] || exit 0 # a notice, such as "touch your key"
printf '\0%s %s\0' "$PPID" "$1" >&2 && IFS= read -r answer <"$0.answers" && printf '%s\n' "$answer"
"""
"""Asks for a password or a passphrase on its standard error, which a proxy may make non-blocking.
So the answer comes through a FIFO, and is in no file, command line or environment. The script is
here because bundlers would leave out a file."""
MAX_OUTPUT_BYTES: Final = 16 << 10  # the end of what ssh has printed is kept
EXIT_S: Final = 5.0  # for ssh and its proxy to end, after the connection has ended
_PROMPT: Final = re.compile(rb"\0(\d+) ([^\0]*)\0")
_PASSWORD: Final = re.compile(r"(?P<plain>[^(].*'s password: )|\(.+@.+\) .*|Password: ?", re.DOTALL)
_NEW_PASSWORD: Final = re.compile(r"(old|new|current) password", re.IGNORECASE)


def log_in(
    location: StorageUrl, host: str, options: dict[str, Any], login_s: float
) -> paramiko.SFTPClient:
    """Log in with `ssh`, which ends when the result is closed.

    Raises:
        NotWithSshError: no connection was tried.
        StorageError: the login failed, and will fail again.
        OSError: the network failed.

    """
    program = find_ssh(host, options)
    # ssh has no time limit for the authentication, so one limit covers all steps.
    steps = ("timeout", "banner_timeout", "auth_timeout")
    login_s = min(login_s, sum(float(options.get(name) or login_s) for name in steps))
    try:
        temporary = tempfile.TemporaryDirectory(prefix="quorumvault-ssh-")
    except OSError:
        raise NotWithSshError("which needs a temporary folder. Name one in TMPDIR") from None
    with temporary as folder:
        askpass = Path(folder, "askpass")
        askpass.write_text(ASKPASS)
        askpass.chmod(0o700)
        os.mkfifo(f"{askpass}.answers", 0o600)
        has_secret = options.get("password") or options.get("passphrase")
        if has_secret and not os.access(askpass, os.X_OK):
            raise NotWithSshError(
                "which needs a temporary folder in which programs may run. Name one in TMPDIR"
            )
        command = Command(program, host, options, Path(folder), login_s)
        if options["key_filename"]:
            # ssh offers the agent's keys first, and they could use up the server's attempts.
            try:
                return _Ssh(location, command, askpass, options, "-oIdentitiesOnly=yes").open(
                    login_s
                )
            except StorageDenied as error:
                has_agent = options.get("allow_agent", True) and os.environ.get("SSH_AUTH_SOCK")
                if not has_agent or ssh_errors.NO_CREDENTIAL not in str(error):
                    raise
        return _Ssh(location, command, askpass, options).open(login_s)


class _Ssh:
    """One process of `ssh`. It serves paramiko as the channel."""

    def __init__(
        self,
        location: StorageUrl,
        command: Command,
        askpass: Path,
        options: dict[str, Any],
        *more: str,
    ) -> None:
        self._location, self._command, self._options = location, command, options
        self._output, self._unanswered = b"", ""
        self._answered: set[bool] = set()  # the methods that have got the password
        self._data, their_data = socket.socketpair()
        messages, their_messages = socket.socketpair()
        self.send, self.recv = self._data.send, self._data.recv
        self.settimeout = self._data.settimeout
        # Before version 8.4, ssh runs the askpass program only if there is a display.
        environment = {"DISPLAY": "none", **os.environ, "SSH_ASKPASS_REQUIRE": "force"}
        self._answers = Path(f"{askpass}.answers").open("r+b", buffering=0)  # noqa: SIM115 - `open` closes it
        with their_data, their_messages:
            self._process = subprocess.Popen(
                command.words(*more),
                stdin=their_data.fileno(),
                stdout=their_data.fileno(),
                stderr=their_messages.fileno(),
                env=environment | {"SSH_ASKPASS": str(askpass)},
                start_new_session=True,
            )
        self._listener = threading.Thread(
            target=self._listen, args=[messages], daemon=True, name="ssh"
        )
        self._listener.start()

    def open(self, login_s: float) -> paramiko.SFTPClient:
        """Wait for the login and the start of SFTP."""
        self.settimeout(login_s)
        with self._answers, contextlib.ExitStack() as on_failure:
            on_failure.callback(self.close)
            try:
                client = paramiko.SFTPClient(self)
            except paramiko.SFTPError as error:
                raise ssh_errors.no_sftp(self._location.safe_url, str(error)) from None
            except (paramiko.SSHException, ConnectionError):
                raise self._failure() from None
            finally:
                self._options = {}  # no prompt gets a secret after the login
                self._command.remember_host_key()
            on_failure.pop_all()
        return client

    def get_name(self) -> str:
        """The channel's name in paramiko's log."""
        return "ssh"

    def close(self) -> None:
        """End the process and its proxy, even if the network is silent."""
        self._data.close()
        if self._listener.is_alive():  # otherwise they have ended, or this is a forked process
            kill(self._process)

    def _failure(self) -> Exception:
        self._listener.join(EXIT_S)
        if self._unanswered:
            return StorageDenied(
                f"the login to {self._location.safe_url} stopped at a question of ssh:"
                f' "{self._location.redact(self._unanswered)}". Only the server itself gets the'
                " option password, and only once. Connect once with sftp, and then use a key"
            )
        output, status = self._output.decode(errors="replace"), self._process.poll()
        known = self._command.name, self._command.known
        return ssh_errors.explain(self._location, output, 255 if status is None else status, *known)

    def _listen(self, messages: socket.socket) -> None:
        """Collect the messages of `ssh`, and answer the prompts among them."""
        with messages, contextlib.suppress(OSError, ValueError):  # the FIFO closes after the login
            while data := messages.recv(MAX_OUTPUT_BYTES):
                self._output = self._output[-MAX_OUTPUT_BYTES:] + data
                if asked := _PROMPT.search(self._output):
                    self._output = _PROMPT.sub(b"", self._output)
                    prompt = asked[2].decode(errors="replace")
                    if (answer := self._answer(prompt, int(asked[1]))) is None:
                        self._unanswered = prompt
                        kill(self._process)  # or it would send an empty password
                        break
                    self._answers.write(answer + b"\n")
        self._process.wait()

    def _answer(self, prompt: str, asker: int) -> bytes | None:
        """The answer to a prompt of the process `asker`, which may be the `ssh` of a jump host."""
        password = self._options.get("password") if asker == self._process.pid else None
        if prompt.startswith("Enter passphrase for key"):  # a server's prompts begin with "("
            passphrase = self._options.get("passphrase", password)
            return b"" if passphrase is None else as_bytes(passphrase)
        asked = _PASSWORD.fullmatch(prompt)
        if not asked or password is None:
            return None
        if _NEW_PASSWORD.search(prompt) or bool(asked["plain"]) in self._answered:
            return None
        self._answered.add(bool(asked["plain"]))
        return as_bytes(password)
