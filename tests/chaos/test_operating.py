"""The operator of a chaos run undrains each drained node once, and no other node."""

from __future__ import annotations

from pathlib import Path

from chaos import faults as f
from chaos import operator_faults
from chaos.active_faults import ActiveFaults
from cluster.types import NodeId

ONE, TWO = NodeId(1), NodeId(2)


async def test_only_drained_nodes_are_undrained_after_a_run_and_only_once(monkeypatch):
    asked = []
    monkeypatch.setattr(operator_faults, "_operate", lambda _, fault: asked.append(fault) or "done")
    operator = operator_faults.Operator(lambda: Path("connection.json"), ActiveFaults())
    assert await operator.do(f.Drain(ONE)) == "done"
    await operator.do(f.Transfer(TWO, 0))
    for node in (ONE, TWO, ONE):
        await operator.undrain(node)
    assert asked == [f.Drain(ONE), f.Transfer(TWO, 0), f.Undrain(ONE)]
