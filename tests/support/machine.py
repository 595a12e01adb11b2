"""Lets all test runs on a machine, even of other clones, take turns with its shared resources.

A claim is a socket with an abstract name, which Linux frees even if the process is killed.
"""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Iterator, Sequence

from tests.support.waiting import wait_until

PATIENCE_S = 3 * 3600
"""How long to wait for a claim. Long tests that share a vault can hold theirs for an hour."""


@contextlib.contextmanager
def claim(kind: str, count: int = 1) -> Iterator[int]:
    """Claim one of `count` resources of a kind, and yield its index. Wait while all are taken."""
    names = [f"\0quorumvault-tests/{kind}/{index}" for index in range(count)]
    with socket.socket(socket.AF_UNIX) as held:
        name = wait_until(
            lambda: _bind_first(held, names), f"another test run frees its {kind}", PATIENCE_S
        )
        yield names.index(name)


def _bind_first(held: socket.socket, names: Sequence[str]) -> str | None:
    for name in names:
        try:
            held.bind(name)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
        else:
            return name
    return None
