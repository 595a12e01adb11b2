"""The sockets over which the workers of a node pass requests and connections to each other.

All are socket pairs from before the fork. They have no address, so no other process can connect.
"""

from __future__ import annotations

import errno
import itertools
import socket
from dataclasses import dataclass, field
from typing import Final

SHARED_LISTENERS: Final = ("client", "peer")


class Inbox(socket.socket):
    """Acts as a worker's listening socket, and accepts the connections that worker 0 passes on."""

    def accept(self) -> tuple[socket.socket, None]:
        """The next connection; raises as a listening socket does."""
        _, descriptors, _, _ = socket.recv_fds(self, 1, 1)
        if not descriptors:  # the kernel has closed the connection (unix(7), SCM_RIGHTS)
            raise OSError(errno.EMFILE, "no descriptor is free for a connection")
        accepted = socket.socket(fileno=descriptors[0])
        accepted.set_inheritable(False)
        return accepted, None


@dataclass(frozen=True)
class MeshEnds:
    """The sockets of worker `index` of `count`."""

    index: int
    count: int
    calls: dict[int, socket.socket] = field(default_factory=dict)
    """To each other worker, for client requests."""
    inboxes: dict[str, Inbox] = field(default_factory=dict)
    """By listener; worker 0 has none."""
    outlets: dict[tuple[str, int], socket.socket] = field(default_factory=dict)
    """Worker 0's ends of the inboxes, by listener and worker."""

    def pass_on(self, listener: str, worker: int, accepted: socket.socket) -> bool:
        """Give a connection to a worker; return False if its inbox is closed or full.

        An inbox holds a few hundred connections.
        """
        try:
            socket.send_fds(self.outlets[listener, worker], [b"c"], [accepted.fileno()])
        except OSError:
            return False
        accepted.close()
        return True

    def close(self) -> None:
        """Close this process's copies of the worker's sockets."""
        for end in (*self.calls.values(), *self.inboxes.values(), *self.outlets.values()):
            end.close()


class Mesh:
    """The sockets of all workers; made before the fork."""

    def __init__(self, count: int) -> None:
        self.ends = tuple(MeshEnds(index, count) for index in range(count))
        for one, other in itertools.combinations(self.ends, 2):
            one.calls[other.index], other.calls[one.index] = socket.socketpair()
        for listener, other in itertools.product(SHARED_LISTENERS, self.ends[1:]):
            outlet, inbox = socket.socketpair(type=socket.SOCK_DGRAM)
            outlet.setblocking(False)
            self.ends[0].outlets[listener, other.index] = outlet
            other.inboxes[listener] = Inbox(fileno=inbox.detach())

    def keep(self, index: int) -> MeshEnds:
        """After the fork: return this worker's sockets, and close those of the others."""
        for ends in self.ends:
            if ends.index != index:
                ends.close()
        return self.ends[index]
