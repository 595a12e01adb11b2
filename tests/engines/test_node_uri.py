"""The URI of a node has one spelling, and every node id of a cluster file fits into it."""

from uuid import UUID

import pytest

from cluster.membership.cluster_file import MAX_NODE_ID
from cluster.transport.certificates import node_uri, operator_uri
from quorumvault_engines.node_uri import parse_node_uri

CLUSTER = UUID("00112233-4455-6677-8899-aabbccddeeff")


@pytest.mark.parametrize("node", [1, MAX_NODE_ID])
def test_the_uri_that_a_certificate_gets_names_its_node(node):
    assert parse_node_uri(node_uri(CLUSTER, node)) == (CLUSTER, node)


@pytest.mark.parametrize(
    "uri",
    [
        operator_uri(CLUSTER, "1"),
        *(node_uri(CLUSTER, node) for node in (0, "01", "", "1/2", "1\n", "\u0661", 10**16)),
        *(node_uri(cluster, 1) for cluster in (str(CLUSTER).upper(), CLUSTER.hex, "-" * 36)),
    ],
)
def test_any_other_uri_names_no_node(uri):
    assert parse_node_uri(uri) is None
