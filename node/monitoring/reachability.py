"""Which nodes exchange frames, according to the status reports of both ends.

The sender reports whether its link is connected, the receiver when the last frame arrived.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from node.monitoring.status_report import PeerLine, StatusReport

FRESH_MS: Final = 2_000.0
"""How recent a node's last frame must be for the node to count as heard. The choice of share
servers uses the same limit (cluster.limits)."""


class Reachability:
    """Tells from the nodes' status reports which nodes can reach each other.

    `members` is the number of all nodes, including those that sent no report.
    """

    def __init__(self, reports: Mapping[int, StatusReport], members: int) -> None:
        self._peers: dict[int, dict[int, PeerLine]] = {
            node: {peer.node: peer for peer in report.peers} for node, report in reports.items()
        }
        self._halted = {node for node, report in reports.items() if report.halted}
        self.members = members

    def hears(self, node: int, other: int) -> bool:
        """`node` received a frame from `other` lately."""
        peer = self._peers.get(node, {}).get(other)
        return peer is not None and _is_fresh(peer)

    def is_running(self, node: int) -> bool:
        """`node` answers, or a majority of the answering nodes has a link to it and hears it.

        The links of a process close as soon as it ends, while its last frames still seem fresh.
        """
        return node in self._peers or self._most_say(node, _is_in_contact)

    def gives_shares(self, node: int) -> bool:
        """A majority of the answering nodes uses `node` as a share server.

        The word of a lone node is not enough, or it could hide that the four others are dead.
        """
        return len(self._peers) > 1 and self._most_say(
            node, lambda peer: _is_in_contact(peer) and peer.share_giver
        )

    def _most_say(self, node: int, holds: Callable[[PeerLine], bool]) -> bool:
        saying = sum(node in peers and holds(peers[node]) for peers in self._peers.values())
        return 2 * saying > len(self._peers)

    def reached(self, node: int) -> list[int]:
        """The other nodes with which `node` exchanges frames, according to its own report."""
        peers = self._peers[node].values()
        return [peer.node for peer in peers if _is_in_contact(peer)]

    def in_minority(self, node: int) -> bool:
        """`node` and the nodes that it reaches are not a majority."""
        return 1 + len(self.reached(node)) < self.members // 2 + 1

    def is_cut_off(self, node: int) -> bool:
        """`node` is in a minority because of the network: others answer, but it cannot reach them.

        It is not cut off if it has halted, or if the others died or halted.
        """
        unreached = self._peers.keys() - self._halted - {node, *self.reached(node)}
        return node not in self._halted and self.in_minority(node) and bool(unreached)

    def failure(self, sender: int, receiver: int) -> str | None:
        """Why frames from `sender` do not reach `receiver`; None if they do or it is unknown."""
        out = self._peers.get(sender, {}).get(receiver)
        back = self._peers.get(receiver, {}).get(sender)
        if out is not None and not out.connected:
            return out.last_error or "not connected"
        if back is not None and not _is_fresh(back):
            return "nothing arrives"
        return None

    def both_ways(self, one: int, other: int) -> bool:
        """Frames arrive in both directions."""
        return self.failure(one, other) is None and self.failure(other, one) is None

    def rtt_ms(self, one: int, other: int) -> float:
        """The longer of the round-trip times that the two nodes measured; 0 if there is none."""
        ends = self._peers.get(one, {}).get(other), self._peers.get(other, {}).get(one)
        return max((end.rtt_ms or 0.0 for end in ends if end is not None), default=0.0)

    def heard_ms(self, node: int) -> float | None:
        """Milliseconds since any other node received a frame from `node`."""
        return min(
            (
                peers[node].last_contact_ms or 0.0
                for peers in self._peers.values()
                if node in peers and peers[node].last_contact_ms is not None
            ),
            default=None,
        )


def _is_fresh(peer: PeerLine) -> bool:
    return peer.last_contact_ms is not None and peer.last_contact_ms <= FRESH_MS


def _is_in_contact(peer: PeerLine) -> bool:
    return peer.connected and _is_fresh(peer)
