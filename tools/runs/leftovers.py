"""Removes the processes and containers that interrupted or failed tests have left behind.

The tests' namespaces have no names, so each one ends with its last process.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
TEST_PREFIX = "quorumvault-test-"
"""How the names of the tests' containers, networks and volumes begin."""
STACK_CLAIM = "place for a Compose stack"
SITES_CLAIM = "addresses of the sites"
REHEARSAL_CLAIM = "rehearsal"
CLAIMS = (STACK_CLAIM, SITES_CLAIM, REHEARSAL_CLAIM)
"""A test holds one of these claims of tests/support/machine.py while it has containers. The names
must not change, because clones of earlier releases use them too."""
KINDS = {
    "container": (("--all", "--format={{.Names}}"), ("--force", "--volumes")),
    "network": (("--format={{.Name}}",), ()),
    "volume": (("--format={{.Name}}",), ()),
}
"""The options of `ls` and of `rm` for each kind of Docker's objects, in the order of removal."""


@contextlib.contextmanager
def removed() -> Iterator[None]:
    """At the end, kill all descendants of this process, and remove the tests' new containers."""
    # Nodes start their own sessions. With this setting, every orphan becomes our child.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    before = {kind: _names(kind) for kind in KINDS}
    try:
        yield
    finally:
        _kill_descendants()
        for kind in KINDS:
            if (new := _names(kind) - before[kind]) and not _other_tests_run():
                remove(kind, new)
            if left := _names(kind) & new:
                sys.stderr.write(f"Docker still has these {kind}s: {' '.join(sorted(left))}\n")


def remove(kind: str, names: set[str]) -> None:
    if kind == "volume":
        # One-off containers have random names, and keep their volumes in use.
        for name in names:
            if users := _docker("ps", "--all", "--quiet", f"--filter=volume={name}").split():
                remove("container", set(users))
        # Some incidents mount another file system over a volume.
        for folder in _docker(kind, "inspect", "--format={{.Mountpoint}}", *names).splitlines():
            argv = ["umount", "--quiet", folder]
            subprocess.run(argv, check=False)
    for name in names:  # Docker can miscount containers that leave a network at once.
        _docker(kind, "rm", *KINDS[kind][1], name)


def reap() -> Iterator[tuple[int, int]]:
    """Yield the process id and the exit code of each child that has ended."""
    with contextlib.suppress(ChildProcessError):
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            yield ended[0], os.waitstatus_to_exitcode(ended[1])


def _kill_descendants() -> None:
    while children := Path("/proc/thread-self/children").read_text().split():
        for pid in children:
            os.kill(int(pid), signal.SIGKILL)
        os.wait()


def _other_tests_run() -> bool:
    sockets = Path("/proc/net/unix").read_text(errors="replace")
    return any(f"@quorumvault-tests/{each}/" in sockets for each in CLAIMS)


def _names(kind: str) -> set[str]:
    listed = _docker(kind, "ls", *KINDS[kind][0]) if shutil.which("docker") else ""
    return {name for name in listed.split() if name.startswith(TEST_PREFIX)}


def _docker(*arguments: str) -> str:
    argv = ["docker", *arguments]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout
