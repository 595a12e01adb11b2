"""The checks of clock, certificates, tenants' keys and addresses; tests/deploy has real faults."""

from __future__ import annotations

import datetime as dt
from types import SimpleNamespace
from uuid import UUID

import pytest
from cryptography.x509 import load_pem_x509_certificate

from cluster.transport.certificates import create_authority, node_uri
from cluster.types import Access
from node.config import preflight
from node.config.schema import Listen
from node.config.tls_files import certificate_problem
from node.monitoring import client_checks
from node.monitoring.status_report import TenantLine
from tests.support.cluster.reissue import DAY, reissue


@pytest.mark.parametrize(
    ("ahead_of_peers_s", "problem"),
    [
        ([], ""),
        ([120, 120, 0, 0], ""),
        ([120, 120], ""),
        ([120, 120, -120, -120], ""),
        ([30, 30, 30, 30], ""),
        ([31, 40, 1e9], "31 s ahead of"),
        ([-120, -120, -120, 0], "120 s behind"),
    ],
)
def test_a_clock_is_reported_as_wrong_only_if_three_peers_disagree_with_it(
    ahead_of_peers_s, problem
):
    found = client_checks.clock_problem(client_checks.clock_offset_s(ahead_of_peers_s, 5))
    assert found.partition(" the other")[0] == problem


@pytest.mark.parametrize("peers", [2, 3, 4])
@pytest.mark.parametrize("error_s", [-1e6, 1e6])
def test_one_wrong_clock_does_not_move_the_median_clock_while_a_majority_is_read(peers, error_s):
    assert client_checks.median_offset_s([error_s] * peers, 5) == error_s, "this node's is wrong"
    assert client_checks.median_offset_s([error_s, *[0] * (peers - 1)], 5) == 0, "a peer's is wrong"


@pytest.mark.parametrize("ahead_of_peers_s", [[], [0]])
def test_the_median_clock_is_unknown_without_a_majority(ahead_of_peers_s):
    assert client_checks.median_offset_s(ahead_of_peers_s, 5) is None


@pytest.mark.parametrize(
    ("day", "problem"),
    [
        (0, "the node's certificate is not valid before"),
        (10, ""),
        (35, "the node's certificate expired"),
        (50, "the authority's certificate expired"),
    ],
)
def test_only_the_dates_of_the_current_certificate_chain_are_checked(day, problem):
    former, authority = create_authority("former", days=5), create_authority("own", days=40)
    own = reissue(authority, node_uri(UUID(int=1), 1), ["localhost"], begins_in=DAY)
    chain = [load_pem_x509_certificate(each.cert_pem) for each in (own, former, authority)]
    pair = SimpleNamespace(chain=chain[:1], authorities=chain[1:])
    found = certificate_problem(pair, dt.datetime.now(dt.UTC) + day * DAY)
    assert found.partition(" 20")[0] == problem


def test_saved_keys_of_one_tenant_pass_the_check():
    saved, without = TenantLine("one", 1, "is down"), TenantLine("t\x1bwo", 0, "is down")
    assert not client_checks.tenant_keys_problem([without, saved])
    assert "tenant t?wo: jwks_url is down" in client_checks.tenant_keys_problem([without])


@pytest.mark.parametrize(
    ("listen", "declared", "reported"),
    [
        ("[::]:443", "", False),
        ("10.0.0.1:443", "", False),
        ("[::]:8443", "", True),
        ("127.0.0.1:443", "", True),
        ("[::]:8443", "vault:443", False),
        ("[::]:8443", "127.0.0.1:8443", False),
        ("[::]:8444", "127.0.0.1:8443", True),
    ],
)
def test_a_listener_may_differ_from_the_cluster_file_if_that_is_declared(
    listen, declared, reported
):
    entry = SimpleNamespace(client="vault:443", peer="vault:1", admin="vault:2", ops="vault:3")
    listeners = Listen(listen, "[::]:1", "[::1]:2", "[::1]:3")
    config = SimpleNamespace(listen=listeners, self_check_address=declared)
    assert [each.listener for each in preflight.mismatches(config, entry)] == ["client"] * reported


@pytest.mark.parametrize(
    ("failed", "keys", "expected"),
    [
        ([], [1], Access.OPEN),
        (["quorum"], [1], Access.OPEN),  # The host knows which shards have no leader.
        (["serving"], [1], Access.CLOSED),
        (["tenant-keys"], [0, 0], Access.CLOSED),
        ([], [0, 1], Access.HINDERED),
        (["public-certificate"], [1], Access.HINDERED),
        (["client-listener"], [1], Access.HINDERED),
        (["clock"], [1], Access.HINDERED),
        (["caught-up"], [1], Access.HINDERED),
        (["workers"], [1], Access.HINDERED),
    ],
)
def test_only_a_fault_that_stops_every_client_closes_the_node(failed, keys, expected):
    tenants = [TenantLine(f"tenant {place}", count, "") for place, count in enumerate(keys)]
    assert client_checks.access(failed, tenants) is expected
