"""The configuration and the first HSM stamp of node 1 in a restored vault."""

from __future__ import annotations

from chaos.sim.members import SimMembers
from cluster.raft.hsm_stamp import enrolment
from cluster.types import MAX_EPOCH

RESTORED_MEMBERS = SimMembers.founded(5, 1, 10, 8.0).replaced(5)[0].restored(MAX_EPOCH)
RESTORED_CONFIG = RESTORED_MEMBERS.config(1)
ENROLMENT_STAMP = enrolment(RESTORED_CONFIG.life_id, 1)
