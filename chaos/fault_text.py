"""Each fault as a sentence, for progress messages, reports and traces."""

from __future__ import annotations

from typing import assert_never

from chaos import faults as f
from chaos.timeline import duration


def describe(fault: f.Fault) -> str:  # noqa: C901, PLR0912 - one case per kind
    """What the fault does, such as `Kill node 3`."""
    match fault:
        case f.Kill(node):
            return f"Kill node {node}"
        case f.PowerCut(node):
            return f"Cut the power of node {node}"
        case f.Start(node):
            return f"Start node {node}"
        case f.Stop(node):
            return f"Ask node {node} to stop"
        case f.RestartLoop(node, times, _):
            return f"Kill and restart node {node} {_times(times)}"
        case f.Pause(node):
            return f"Pause node {node}"
        case f.Resume(node):
            return f"Resume node {node}"
        case f.Cut(sender, receiver):
            return f"Block the traffic from node {sender} to node {receiver}"
        case f.Partition(sides) if len(sides) == 1:
            return "Connect all nodes again"
        case f.Partition(sides):
            groups = ", ".join("+".join(map(str, side)) for side in sides)
            return f"Split the network into the groups {groups}"
        case f.Flap(node, times, every_ms):
            return f"Cut node {node} off {_times(times)} for {duration(every_ms)}"
        case f.ResetLinks(node):
            return f"Reset the connections of node {node}"
        case f.Unplug(node):
            return f"Remove the network interface between node {node} and its peers"
        case f.Plug(node):
            return f"Restore the network interface of node {node}"
        case f.BadWire(loss, double, reorder):
            return f"Lose {loss:.0%}, duplicate {double:.0%} and reorder {reorder:.0%} of messages"
        case f.SlowWire(low_ms, high_ms):
            return f"Set the delay of every link to between {low_ms} and {high_ms} ms"
        case f.LinkSlow(node, ms):
            return _delay(f"the links of node {node}", ms)
        case f.LookupSlow(node, ms):
            return _delay(f"the name lookups of node {node}", ms)
        case f.DiskSlow(node, ms):
            return _delay(f"the disk syncs of node {node}", ms)
        case f.HsmSlow(node, ms):
            return _delay(f"the HSM of node {node}", ms)
        case f.DiskFull(node):
            return f"Fill the disk of node {node}"
        case f.DiskFreed(node):
            return f"Free the disk space of node {node}"
        case f.DiskFails(node):
            return f"Make the next disk sync of node {node} fail"
        case f.TornWrite(node):
            return f"Cut the power of node {node} during a write"
        case f.DiskCopied(node):
            return f"Copy the disk of node {node}"
        case f.DiskRestored(node):
            return f"Restart node {node} from the old copy of its disk"
        case f.ByteFlipped(node, _):
            return f"Damage one byte in the store of node {node}"
        case f.HsmGone(node):
            return f"Remove the HSM of node {node}"
        case f.HsmBack(node):
            return f"Restore the HSM of node {node}"
        case f.ClockJump(node, ms):
            way = "back" if ms < 0 else "forward"
            return f"Set the clock of node {node} {way} by {abs(ms) / 1000:,g} s"
        case f.ClockDrift(node, rate):
            return f"Run the clock of node {node} at {rate:.0%} of its normal speed"
        case f.ClockStrobe(node, ms, times, _):
            return f"Move the clock of node {node} by {ms / 1000:,g} s and back {_times(times)}"
        case f.Replace(node):
            return f"Replace node {node} with a new node"
        case f.Drain(node):
            return f"Drain node {node}"
        case f.Undrain(node):
            return f"Put node {node} back into service"
        case f.Transfer(node, _):
            return f"Ask the leader of a shard to hand it over to node {node}"
        case f.Heal():
            return "End all faults"
        case _:
            assert_never(fault)


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"


def _delay(what: str, ms: int) -> str:
    return f"Delay {what} by {duration(ms)}" if ms else f"Stop delaying {what}"
