"""Reads the URI by which a certificate names a node: `quorumvault://<cluster id>/node/<node id>`.

Nodes, operators and the SDK must agree on whose a certificate is, so they all read it here. Each
node has exactly one spelling: a lower-case UUID, and a number without leading zeros.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from uuid import UUID

_URI: Final = re.compile(
    r"quorumvault://([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})/node/([1-9][0-9]{0,15})"
)
"""The highest node id that a cluster file allows, 2^53 - 1, has 16 digits."""


class NamedNode(NamedTuple):
    """The node that a URI names."""

    cluster_id: UUID
    node_id: int


def parse_node_uri(uri: str) -> NamedNode | None:
    """Return the node that `uri` names, or None if it is not the URI of a node."""
    match = _URI.fullmatch(uri)
    return NamedNode(UUID(match[1]), int(match[2])) if match else None
