"""Runs `ssh -s HOST sftp`, as `sftp` and restic do, and speaks SFTP over its input and output.

`ssh` gets no terminal. To ask for a password, it runs the shell script `ASKPASS`, which passes each
prompt to this module.
"""

from __future__ import annotations

import contextlib
import os
import re
import socket
import tempfile
import threading
import weakref
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import paramiko  # type: ignore[import-untyped]

from quorumvault.storage import ssh_command, ssh_errors, ssh_host_keys
from quorumvault.storage.errors import StorageDenied
from quorumvault.storage.ssh_command import Command, NotWithSshError, as_bytes, kill

if TYPE_CHECKING:
    import subprocess

    from quorumvault.storage.urls import StorageUrl

ASKPASS: Final = r"""#!/bin/sh
[ "${SSH_ASKPASS_PROMPT:-}" != none ] || exit 0 # a notice, such as "touch your key"
printf '\0%s %s\n%s\0' "$PPID" "$(command -p ls -iL /dev/stdin 2>&-)" "$1" >&2 &&
    IFS= read -r answer <"$0.answers" && printf '%s\n' "$answer"
"""
"""The script through which `ssh` asks for a password or a passphrase. It writes the prompt to its
standard error. A proxy may make that stream non-blocking, so the script reads the answer from a
FIFO. The secret is thus in no file, command line or environment. The script is a string because
tools such as PyInstaller would leave out a separate file."""
MAX_OUTPUT_BYTES: Final = 16 << 10  # the end of what ssh has printed is kept
EXIT_S: Final = 5.0  # for ssh and its proxy to end, after the connection has ended
_PROMPT: Final = re.compile(rb"\0(?P<pid>\d+) +(?P<stdin>\d*).*\n(?P<text>[^\0]*)\0")
# Before version 8.5, ssh does not mark a server's prompts, so it is the others that are recognised.
_NOT_PASSWORD: Final = re.compile(r"^Enter PIN|yes/no|(?i:(old|new|current) password)")


def log_in(
    location: StorageUrl, host: str, options: dict[str, Any], login_s: float
) -> paramiko.SFTPClient:
    """Log in with the `ssh` program, which runs until the returned client is closed.

    If NotWithSshError is raised, nothing has been sent to the server.
    """
    program = ssh_command.find_ssh(host, options)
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
        try:
            return _try_keys(location, command, options, login_s)
        except StorageDenied:
            if not command.withheld:
                raise
        try:  # a key may still get in
            return _try_keys(location, command, options, login_s)
        except StorageDenied as error:
            if not error._ssh_login:  # noqa: SLF001 - not for apps
                raise
        raise ssh_host_keys.password_withheld(command.name, command.withheld)


def _try_keys(
    location: StorageUrl, command: Command, options: dict[str, Any], login_s: float
) -> paramiko.SFTPClient:
    # Other keys could use up the server's attempts before a named key or the password.
    named, every = ["IdentitiesOnly=yes"], command.default_keys
    first = named if options["key_filename"] else [] if options.get("password") else every
    try:
        return _Ssh(location, command, options, first).open(login_s)
    except StorageDenied as error:
        login = error._ssh_login  # noqa: SLF001 - not for apps
        then = named if login == "too-many-keys" and first != named else every
        agent = options.get("allow_agent", True) and os.environ.get("SSH_AUTH_SOCK")
        if then == first or not (agent or every) or not login:
            raise
    return _Ssh(location, command, options, then).open(login_s)


def _end(process: subprocess.Popen[bytes], listener: threading.Thread) -> None:
    if listener.is_alive():  # otherwise ssh and its proxy have ended, or this is a forked process
        kill(process)


class _Ssh:
    """A running `ssh` process, which paramiko's SFTP client uses in place of an SSH channel."""

    def __init__(
        self, location: StorageUrl, command: Command, options: dict[str, Any], settings: list[str]
    ) -> None:
        self._location, self._command, self._options = location, command, options
        self._output, self._unanswered = b"", ""
        self._answered: set[bool] = set()  # the methods that have got the password
        self._data, their_data = socket.socketpair()
        messages, their_messages = socket.socketpair()
        self.send, self.recv = self._data.send, self._data.recv
        self.settimeout = self._data.settimeout
        self._stdin = b"%d" % os.fstat(their_data.fileno()).st_ino
        askpass = {"SSH_ASKPASS": f"{command.folder}/askpass", "SSH_ASKPASS_REQUIRE": "force"}
        # Before version 8.4, ssh runs the askpass program only if there is a display.
        environment = {"DISPLAY": "none", **os.environ, **askpass}
        self._answers = (command.folder / "askpass.answers").open("r+b", buffering=0)
        with their_data, their_messages:
            ends: dict[str, Any] = {"stdin": their_data, "stdout": their_data}
            self._process = command.start(*settings, **ends, stderr=their_messages, env=environment)
        self._listener = threading.Thread(None, self._listen, "ssh", [messages], daemon=True)
        self._listener.start()
        # On a silent network, ssh would outlive a program that exits while a thread still uses it.
        weakref.finalize(self, _end, self._process, self._listener)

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
        _end(self._process, self._listener)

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
                    prompt = asked["text"].decode(errors="replace")
                    if (answer := self._answer(prompt, asked)) is None:
                        self._unanswered = prompt
                        kill(self._process)  # or it would send an empty password
                        break
                    self._answers.write(answer + b"\n")
        self._process.wait()

    def _answer(self, prompt: str, asker: re.Match[bytes]) -> bytes | None:
        """The answer to a prompt. The `ssh` of a jump host may ask too, but gets no password."""
        # Behind a wrapper script our ssh is another process, but has our socket as its input.
        is_ours = int(asker["pid"]) == self._process.pid or asker["stdin"] == self._stdin != b"0"
        password = self._options.get("password") if is_ours else None
        # Even the prompt for a passphrase may be the server's, until `ssh` no longer lets it ask.
        may_be_server = password is not None and not self._command.withheld
        if may_be_server and self._command.withholds_password(self._output):
            return None
        if prompt.startswith("Enter passphrase for"):
            passphrase = self._options.get("passphrase", password)
            return b"" if passphrase is None else as_bytes(passphrase)
        is_plain = prompt.endswith("'s password: ") and not prompt.startswith("(")
        if not may_be_server or _NOT_PASSWORD.search(prompt) or is_plain in self._answered:
            return None
        self._answered.add(is_plain)
        return as_bytes(password)
