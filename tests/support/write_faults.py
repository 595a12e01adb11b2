"""Stops a real command at one chosen call that changes a file: by a kill, or with ENOSPC.

The command runs with a seccomp filter, and the kernel asks the test before each such call. So the
calls of all threads and workers are counted together, which strace cannot do. The calls within the
C library, such as SoftHSM's buffered writes, are seen too, which a preloaded library cannot do.
Only root may look into a node's process.
"""

from __future__ import annotations

import ctypes
import errno
import fcntl
import os
import re
import runpy
import secrets
import select
import signal
import socket
import struct
import sys
import threading
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

ON_DESCRIPTOR = (
    *("write", "writev", "pwrite64", "pwritev", "pwritev2", "sendfile", "ftruncate", "fallocate"),
    *("fsync", "fdatasync", "fchmod", "fchown"),
)
ON_PATH = ("mkdir", "rename", "unlink", "rmdir", "link", "truncate", "chmod", "open")
ON_PATH_IN_FOLDER = ("mkdirat", "renameat", "renameat2", "unlinkat", "linkat", "fchmodat", "openat")
FLAGS_OF_OPEN = {"open": 1, "openat": 2}
SYNCS = ("fsync", "fdatasync")

# From seccomp.h and linux/seccomp.h.
_ALLOW, _NOTIFY, _MASKED_EQUAL, _CONTINUE = 0x7FFF_0000, 0x7FC0_0000, 7, 1
_RECEIVE, _SEND = 0xC050_2100, 0xC018_2101
_QUESTION, _ANSWER = struct.Struct("QIIiIQ6Q"), struct.Struct("QqiI")
_AT_FDCWD = -100
_RANDOM_NAME = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{12,}|(?<=#)\d+")


class Point(NamedTuple):
    """The `number`th call of this name on this file. Random parts of the path are written as *."""

    call: str
    path: str
    number: int


class WriteFaults:
    """Records the calls of one command on the files below a folder, and injects one fault.

    Start this module with `arguments(…)`. Calls count from `begin` on.
    """

    def __init__(self, below: Path) -> None:
        self.points: list[Point] = []
        self.was_injected = False
        self._below = below.resolve()
        self._seen: Counter[tuple[str, str]] = Counter()
        self._has_begun, self._target, self._fault = False, None, None
        self._name = f"quorumvault-test-{secrets.token_hex(8)}"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(f"\0{self._name}")
        self._listener.listen()
        self._listener.settimeout(120)
        threading.Thread(target=self._answer_all, daemon=True).start()

    def arguments(self, module: str, *arguments: object) -> list[str]:
        return [self._name, module, *map(str, arguments)]

    def begin(self, target: Point | None = None, fault=None) -> None:
        """At the target, call `fault(pid)`. It returns the error of the call, or 0."""
        self._has_begun, self._target, self._fault = True, target, fault

    def end(self) -> None:
        self._has_begun = False

    def _answer_all(self) -> None:
        with self._listener, self._listener.accept()[0] as connection:
            (questions,) = socket.recv_fds(connection, 1, 1)[1]
        names = _names()
        waiting = select.poll()
        waiting.register(questions, select.POLLIN)
        while not waiting.poll()[0][1] & select.POLLHUP:  # which comes after the last process
            with suppress(FileNotFoundError):  # The caller has ended meanwhile.
                asked = fcntl.ioctl(questions, _RECEIVE, bytes(_QUESTION.size))
                question, pid, _, number, _, _, *arguments = _QUESTION.unpack(asked)
                error = self._decide(pid, names[number], arguments) if self._has_begun else 0
                answer = _ANSWER.pack(question, 0, -error, 0 if error else _CONTINUE)
                fcntl.ioctl(questions, _SEND, answer)
        os.close(questions)

    def _decide(self, pid: int, call: str, arguments: list[int]) -> int:
        try:
            path = _changed_file(pid, call, arguments)
        except OSError:
            return 0
        if path is None or not path.is_relative_to(self._below):
            return 0
        kind = call, _RANDOM_NAME.sub("*", str(path.relative_to(self._below)))
        self._seen[kind] += 1
        self.points.append(point := Point(*kind, self._seen[kind]))
        if point != self._target:
            return 0
        error = self._fault(pid)
        self.was_injected = True
        return error


def kill(pid: int) -> int:
    """Kill the command with all its processes, before the call has any effect."""
    os.killpg(os.getpgid(pid), signal.SIGKILL)
    return errno.EINTR


def no_space(_pid: int) -> int:
    return errno.ENOSPC


def _changed_file(pid: int, call: str, arguments: list[int]) -> Path | None:
    process = Path(f"/proc/{pid}")
    first = ctypes.c_int(arguments[0]).value
    if call in ON_DESCRIPTOR:
        return (process / f"fd/{first}").readlink()
    in_folder = call in ON_PATH_IN_FOLDER
    folder = process / (f"fd/{first}" if in_folder and first != _AT_FDCWD else "cwd")
    with (process / "mem").open("rb", buffering=0) as memory:
        name = os.pread(memory.fileno(), 4096, arguments[in_folder]).partition(b"\0")[0]
    path = folder.readlink() / os.fsdecode(name)
    if call in FLAGS_OF_OPEN:
        empties = arguments[FLAGS_OF_OPEN[call]] & os.O_TRUNC
        changes = not path.exists() or (empties and path.stat().st_size)
    else:
        changes = path.exists() != call.startswith("mkdir")
    return path if changes else None


def _names() -> dict[int, str]:
    """Some processors lack the older calls, which then have a negative number."""
    number_of = ctypes.CDLL("libseccomp.so.2").seccomp_syscall_resolve_name
    names = {number_of(name.encode()): name for name in ON_DESCRIPTOR + ON_PATH + ON_PATH_IN_FOLDER}
    return {number: name for number, name in names.items() if number >= 0}


def _install_filter() -> int:
    """Return the descriptor on which the kernel asks about this process and its children."""
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(library.seccomp_init(_ALLOW))
    for number, name in _names().items():
        conditions = [None]
        if name in FLAGS_OF_OPEN:
            conditions = [
                struct.pack("IIQQ", FLAGS_OF_OPEN[name], _MASKED_EQUAL, flag, flag)
                for flag in (os.O_CREAT, os.O_TRUNC)
            ]
        for each in conditions:
            assert library.seccomp_rule_add_array(rules, _NOTIFY, number, bool(each), each) == 0
    assert library.seccomp_load(rules) == 0
    return library.seccomp_notify_fd(rules)


if __name__ == "__main__":
    os.setpgid(0, 0)  # `kill` must reach only this command.
    _, socket_name, program, *sys.argv[1:] = sys.argv
    with socket.socket(socket.AF_UNIX) as to_the_test:
        to_the_test.connect(f"\0{socket_name}")
        notifications = _install_filter()
        socket.send_fds(to_the_test, [b"."], [notifications])
        os.close(notifications)
    runpy.run_module(program, run_name="__main__")
