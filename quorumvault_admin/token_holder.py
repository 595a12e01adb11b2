"""Says whose keys are on an HSM token, so that an operator does not destroy the wrong ones."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple
from uuid import UUID

from cluster.raft.boot import BootRefused
from cluster.raft.hsm_stamp import StampError, decode_stamp
from hsm.errors import HsmError
from hsm.provisioning import with_token
from node.startup.stores import read_stamps

if TYPE_CHECKING:
    from cluster.membership.cluster_file import ClusterFile
    from hsm.settings import HsmSettings
    from hsm.token import OpenToken


class Holder(NamedTuple):
    """The node for which an HSM token was provisioned."""

    node: int
    life_id: UUID

    def describe(self, cluster: ClusterFile | None) -> str:
        """Name the node, its site and its vault, as far as the cluster file knows them."""
        if cluster is None:
            return f"node {self.node} of vault {self.life_id}"
        vault = f"vault {cluster.name}"
        if self.life_id == cluster.life_id:
            sites = {int(each.id): f" ({each.dc})" for each in cluster.nodes}
            sites |= {each.id: " (replaced)" for each in cluster.retired}
            return f"node {self.node}{sites.get(self.node, '')} of {vault}"
        if self.life_id == cluster.cluster_id:
            return f"node {self.node} of {vault}, from before its restore"
        return f"node {self.node} of another vault, or of another restore of {vault}"

    def is_stranger(self, cluster: ClusterFile, node: int) -> bool:
        """Whether the holder is certainly neither `node` nor a former node of its vault."""
        if self.life_id == cluster.life_id:
            return self.node != node and cluster.retirement(self.node) is None
        return cluster.epoch == 0  # A restored vault does not know the ids of all earlier lives.


def read_holder(settings: HsmSettings) -> Holder | None:
    """Return the node that the HSM token's stamp names; raises HsmError.

    Return None if the stamp is missing or damaged.
    """

    def read(token: OpenToken) -> Holder | None:
        try:
            stamp = decode_stamp(read_stamps(token)[0])
            return Holder(stamp.node_id, UUID(bytes=stamp.cluster_id))
        except (HsmError, StampError, BootRefused, ValueError):
            return None

    return with_token(settings, read)
