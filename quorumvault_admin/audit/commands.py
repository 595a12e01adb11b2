"""The cluster directory's audit trail, which records commands that change it or use the CA key."""

from __future__ import annotations

import fcntl
import getpass
import os
import socket
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from node.audit.lines import FIRST_PREV, Line, encode_line
from quorumvault_admin.audit.sources import parsed
from quorumvault_admin.errors import InvalidInputError
from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from pathlib import Path

FILE_NAME: Final = "audit.jsonl"
_FLAGS: Final = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW


def record_command(directory: Path, call: str, **details: str | int | list[int]) -> None:
    """Record a command durably. Call this after the command's checks, before its first change."""
    path = directory / FILE_NAME
    try:
        with os.fdopen(os.open(path, _FLAGS, 0o644), "a+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            if os.geteuid() == 0:  # after sudo, the directory's owner must still be able to write
                owner = directory.stat()
                with suppress(PermissionError):
                    os.fchown(file.fileno(), owner.st_uid, owner.st_gid)
            file.seek(0)
            stored = file.read()
            *_, last = Line(kind="", hash=FIRST_PREV), *parsed(stored.splitlines())
            line = Line(
                seq=last.seq + 1,
                time=timestamp(time.time()),
                kind="command",
                actor=f"{_user()}@{socket.gethostname()}",
                details={"call": call, **details},
                prev=last.hash,
            )
            if stored and not stored.endswith(b"\n"):  # a crash left a partial line
                file.write(b"\n")
            file.write(encode_line(line)[0] + b"\n")
            file.flush()
            os.fsync(file.fileno())
        sync_directory(directory)
    except OSError as error:
        raise InvalidInputError(
            f"audit trail {path} cannot be written ({error.strerror}), so '{call}' was not done:"
            " check disk space and permissions"
        ) from error


def _user() -> str:
    try:
        return os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):  # a container's user may have no name
        return str(os.getuid())
