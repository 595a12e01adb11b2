"""Faults around a node process: its links, its clock, its token, and slow devices."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from chaos import faults as f
from chaos.driver import DriverError
from chaos.process.clock import ahead_s
from chaos.process.preparation import HMACS_PER_SHARE

if TYPE_CHECKING:
    from chaos.local.wan import Wan
    from chaos.process.nodes import Nodes


def wan(nodes: Nodes) -> Wan:
    """The proxies between the nodes; raises DriverError."""
    if nodes.cluster.wan is None:
        raise DriverError("there is no simulated WAN")
    return nodes.cluster.wan


async def set_links(nodes: Nodes) -> None:
    """Give every link the state that follows from all faults in force."""
    if nodes.cluster.wan is not None:
        wires = [(each.low_ms, each.high_ms) for each in nodes.faults.of_kind(f.SlowWire)]
        least_ms: dict[int, float] = {x.node: x.ms for x in nodes.faults.of_kind(f.LinkSlow)}
        wan(nodes).set_cuts(nodes.faults.cuts(nodes.cluster.nodes))
        wan(nodes).set_delays(wires[-1] if wires else None, least_ms)


async def to_links(nodes: Nodes, fault: f.Cut | f.Partition | f.SlowWire | f.LinkSlow) -> str:
    """Cut or delay links."""
    nodes.faults.add(fault)
    await set_links(nodes)
    match fault:
        case f.Cut():
            return "blocked"
        case f.Partition():
            cut = len(nodes.faults.cuts(nodes.cluster.nodes))
            return f"{cut} of {len(wan(nodes).proxies)} directions cut"
        case f.SlowWire(low_ms, high_ms):
            return f"{low_ms} to {high_ms} ms one way"
        case f.LinkSlow(_, ms):
            return f"at least {ms} ms one way"


def slow_down(nodes: Nodes, fault: f.DiskSlow | f.HsmSlow | f.LookupSlow) -> str:
    """Slow down a node's disk, HSM or name lookups, and return a description of the delay."""
    nodes.faults.add(fault)
    nodes.preparation.follow(nodes.faults, fault.node)
    match fault:
        case f.DiskSlow(_, ms):
            return f"each sync takes {ms} ms longer"
        case f.HsmSlow(_, ms):
            return f"each HMAC takes {ms / HMACS_PER_SHARE:.0f} ms longer"
        case f.LookupSlow(_, ms):
            return f"each lookup takes {ms} ms longer"


async def to_clock(nodes: Nodes, fault: f.ClockJump | f.ClockDrift | f.ClockStrobe) -> str:
    """Move a node's wall clock."""
    clock = nodes.preparation.clocks[fault.node]
    match fault:
        case f.ClockJump(_, ms):
            clock.jump(ms)
            nodes.faults.add(fault)
        case f.ClockDrift(_, rate):
            clock.drift(rate)
            nodes.faults.add(fault)
        case f.ClockStrobe(_, ms, _, every_ms):
            with closing(nodes.faults.steps(fault)) as steps:
                for strobe in steps:
                    clock.jump(ms if strobe.is_on else -ms)
                    await strobe.outlasts(every_ms)
    ahead = await ahead_s(nodes.member(fault, fault.node).entry.ops)
    return "it did not answer" if ahead is None else f"the node's clock is {ahead:+z.0f} s off"


def to_token(nodes: Nodes, fault: f.HsmGone | f.HsmBack) -> str:
    """Take a node's token away, or give it back."""
    node = nodes.member(fault, fault.node)
    if isinstance(fault, f.HsmBack):
        hsm_back(nodes, node.id)
    elif node.token_dir.exists():
        node.token_dir.rename(node.token_dir.with_name("tokens-away"))
    nodes.faults.add(fault)
    return f"token directory {'removed' if isinstance(fault, f.HsmGone) else 'restored'}"


def hsm_back(nodes: Nodes, number: int) -> None:
    """Put a node's HSM token directory back, if a fault has moved it away."""
    tokens = nodes.cluster.nodes[number].token_dir
    hidden = tokens.with_name("tokens-away")
    if hidden.exists():
        hidden.rename(tokens)
