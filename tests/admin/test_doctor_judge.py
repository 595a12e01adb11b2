"""The findings of `quorumvault doctor` on both sides of each limit."""

from __future__ import annotations

import dataclasses
import datetime as dt
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from msgspec.structs import replace

from cluster.storage.disk_space import Space
from cluster.transport import certificates
from cluster.transport.certificates import TlsFiles
from node.config.tls_files import TlsPair
from quorumvault_admin.doctor import judge
from quorumvault_admin.doctor.facts import (
    ClockFacts,
    DirectoryFacts,
    DiskFacts,
    FileFacts,
    Finding,
    HsmFacts,
    Level,
    MachineFacts,
    PortFacts,
    SyncFacts,
    UserFacts,
)
from quorumvault_cli.doctor import line
from tests.support.cluster.table_cluster import FOUNDING

NOW = dt.datetime(2026, 11, 28, 10, 30, tzinfo=dt.UTC)
ME = "node 1 of vault c"
DAY = dt.timedelta(days=1)
ENDS = NOW + 3650 * DAY
GIB = 1 << 30
CA = certificates.create_authority("test")
ENTRY = replace(FOUNDING.nodes[0], client="10.0.0.1:1", admin="10.0.0.1:2")
HERE = DirectoryFacts("/d", exists=True, has_identity=True)
HSM = HsmFacts(keys=9, sign_ms=0.1, stamp_holder=ME, stamped=4, stored=4)


def levels(findings: list[Finding]) -> dict[str, str]:
    """The level of each problem; all have a next step."""
    wrong = {each.check: str(each.level) for each in findings if each.level is not Level.OK}
    assert all(each.next_step for each in findings if each.check in wrong)
    return wrong


@pytest.mark.parametrize(
    ("secret", "mode", "owner", "level"),
    [
        (True, 0o600, 1000, "ok"),
        (True, 0o400, 0, "ok"),
        (True, 0o640, 1000, "warn"),
        (True, 0o604, 1000, "fail"),
        (True, 0o601, 1000, "fail"),
        (True, 0o600, 33, "warn"),
        (False, 0o644, 0, "ok"),
        (False, 0o666, 0, "fail"),
    ],
)
def test_file_permissions_are_checked(secret, mode, owner, level):
    facts = FileFacts("tls.key_file", "/k", secret, "", mode, owner)
    assert judge.file(facts, 1000).level == level


@pytest.mark.parametrize(
    ("mode", "owner", "own_group", "step"),
    [
        (0o440, 0, True, ""),
        (0o440, 0, False, "chown 1000 /k && chmod 0600 /k"),
        (0o644, 0, True, "chown 1000 /k && chmod 0600 /k"),
        (0o440, 1000, True, "chmod 0600 /k"),
    ],
)
def test_a_secret_of_kubernetes_passes_and_no_advice_locks_the_node_out(
    mode, owner, own_group, step
):
    facts = FileFacts("tls.key_file", "/k", True, "", mode, owner, own_group)
    finding = judge.file(facts, 1000)
    assert (finding.level == "ok", finding.next_step) == (not step, step)


def test_another_user_and_a_folder_that_cannot_be_written_are_warnings():
    assert levels(judge.user(UserFacts(0, 0, "/c", cluster_folder_writable=True))) == {}
    found = levels(judge.user(UserFacts(0, 1000, "/c", cluster_folder_writable=False)))
    assert found == {"user": "warn", "folder of cluster_file": "warn"}


@pytest.mark.parametrize(
    ("facts", "level", "said"),
    [
        (DirectoryFacts("/d", exists=False), "ok", "first start"),
        (HERE, "ok", "no node is running"),
        (replace(HERE, holder=7), "ok", "process 7"),
        (replace(HERE, is_held_elsewhere=True), "warn", "another container"),
    ],
)
def test_the_user_of_the_data_directory_is_named(facts, level, said):
    found = judge.directory(facts)
    assert found.level == level
    assert said in line(found)


@pytest.mark.parametrize(
    ("free", "used", "kind", "wrong"),
    [
        (50 * GIB, 0, "ext4", {}),
        (GIB // 2, 0, "ext4", {"disk space": "warn"}),
        (GIB // 8, 0, "xfs", {"disk space": "fail"}),
        (50 * GIB, 61 * GIB, "xfs", {"disk space": "warn"}),
        (50 * GIB, 0, "tmpfs", {"file system": "warn"}),
        (50 * GIB, 0, "nfs4", {"file system": "warn"}),
    ],
)
def test_free_disk_space_is_compared_with_its_limits(free, used, kind, wrong):
    facts = DiskFacts("/d", kind, False, Space(used, 64 * GIB, free, 100 * GIB))
    assert levels(judge.disk(facts)) == wrong


@pytest.mark.parametrize(
    ("p50", "p99", "error", "level"),
    [
        (1, 10, "", "ok"),
        (20, 200, "", "ok"),
        (21, 30, "", "warn"),
        (1, 201, "", "warn"),
        (251, 260, "", "fail"),
        (0, 0, "No space left on device", "fail"),
    ],
)
def test_fsync_time_is_compared_with_its_limits(p50, p99, error, level):
    assert judge.sync(SyncFacts(200, p50, p99, error)).level == level


@pytest.mark.parametrize(
    ("now", "newest", "made", "wrong"),
    [
        (NOW, NOW, NOW, {}),
        (NOW, NOW + dt.timedelta(minutes=4), NOW, {}),
        (NOW, NOW + dt.timedelta(minutes=6), NOW, {"clock": "fail"}),
        (NOW, NOW, NOW + dt.timedelta(minutes=1), {"clock": "fail"}),
        (NOW.replace(year=1970), NOW, None, {"clock": "fail"}),
        (NOW + 3651 * DAY, NOW, NOW, {"clock": "fail"}),
        (ENDS - dt.timedelta(seconds=1), NOW, NOW, {}),
        (ENDS, NOW, NOW, {"clock": "fail"}),
    ],
)
def test_a_wrong_clock_is_reported(now, newest, made, wrong):
    dates = made and SimpleNamespace(
        own=SimpleNamespace(not_valid_before_utc=made, extensions=x509.Extensions([])),
        authorities=(SimpleNamespace(not_valid_after_utc=ENDS),),
    )
    assert levels(judge.clock(ClockFacts(now, newest, "/f", None), dates)) == wrong
    unkept = judge.clock(ClockFacts(now, newest, "/f", synchronised=False), dates)
    assert levels(unkept) == wrong | {"time synchronisation": "warn"}


def now():
    """Not a constant: the certificates are issued when a test asks for them."""
    return dt.datetime.now(dt.UTC)


def pair(authority=CA, uri="", *, hosts=("10.0.0.1",), server=True, days=398) -> TlsPair:
    """A certificate for node 1, with one difference."""
    node = certificates.node_uri(FOUNDING.cluster_id, 1)
    issued = certificates.issue(
        authority, uri=uri or node, hosts=hosts, days=days, server=server, client=True
    )
    return TlsPair(
        files=TlsFiles(Path("ca"), Path("cert"), Path("key")),
        cert_pem=issued.cert_pem,
        key_pem=issued.key_pem,
        chain=(x509.load_pem_x509_certificate(issued.cert_pem),),
        authorities=(x509.load_pem_x509_certificate(CA.cert_pem),),
    )


def test_a_valid_certificate_passes():
    assert levels(judge.tls(pair(), FOUNDING, ENTRY, now())) == {}


@pytest.mark.parametrize(
    ("changed", "wrong"),
    [
        ({"authority": certificates.create_authority("other")}, {"certificate": "fail"}),
        ({"uri": certificates.node_uri(FOUNDING.cluster_id, 2)}, {"certificate": "fail"}),
        ({"uri": certificates.operator_uri(FOUNDING.cluster_id, "a")}, {"certificate": "fail"}),
        ({"server": False}, {"certificate": "fail"}),
        ({"hosts": ("10.0.0.2",)}, {"certificate names": "fail"}),
        ({"days": 29}, {"certificate dates": "warn"}),
        ({"days": 825}, {}),
        ({"days": 826}, {"certificate validity": "warn"}),
    ],
)
def test_each_problem_of_a_certificate_is_reported(changed, wrong):
    assert levels(judge.tls(pair(**changed), FOUNDING, ENTRY, now())) == wrong


def test_the_issuer_may_be_the_second_of_two_authorities():
    other = x509.load_pem_x509_certificate(certificates.create_authority("old", days=1).cert_pem)
    both = dataclasses.replace(pair(), authorities=(other, *pair().authorities))
    assert levels(judge.tls(both, FOUNDING, ENTRY, now())) == {}


def test_a_certificate_with_a_mismatched_key_fails():
    other = dataclasses.replace(pair(), key_pem=pair().key_pem)
    assert levels(judge.tls(other, FOUNDING, ENTRY, now())) == {"certificate key": "fail"}


@pytest.mark.parametrize(
    ("days", "wrong"),
    [
        (-3, {"certificate dates": "fail"}),
        (399, {"certificate dates": "fail"}),
        (3640, {"certificate dates": "fail", "authority dates": "warn"}),
        (3651, {"certificate dates": "fail", "authority dates": "fail"}),
    ],
)
def test_the_validity_dates_of_a_certificate_are_checked(days, wrong):
    assert levels(judge.tls(pair(), FOUNDING, ENTRY, now() + days * DAY)) == wrong


@pytest.mark.parametrize(
    ("taken", "error", "holder", "level"),
    [
        (False, "", 0, "ok"),
        (True, "in use", 0, "fail"),
        (True, "in use", 7, "ok"),
        (False, "Cannot assign requested address", 7, "fail"),
    ],
)
def test_a_port_is_checked_for_being_free_or_held_by_the_node(taken, error, holder, level):
    assert judge.port(PortFacts("ops", "h:1", taken, error), holder).level == level


@pytest.mark.parametrize(
    ("changed", "holder", "wrong"),
    [
        ({}, 0, {}),
        ({"stored": 5}, 0, {}),
        ({"stored": 3}, 0, {"HSM stamp": "fail"}),
        ({"stored": 6}, 0, {"HSM stamp": "fail"}),
        ({"stored": None}, 0, {"HSM stamp": "fail"}),
        ({"stored": None}, 7, {}),
        ({"stored": None, "stamped": 0}, 0, {}),
        ({"stored": None, "stored_error": "no"}, 0, {"HSM stamp": "fail"}),
        ({"stamp_holder": "node 2 of vault c"}, 7, {"HSM stamp": "fail"}),
        ({"stamp_error": "none"}, 0, {"HSM stamp": "fail"}),
        ({"sign_ms": 51.0}, 0, {"HSM": "warn"}),
        ({"stamp_ms": 2000.0}, 0, {}),
        ({"stamp_ms": 2001.0}, 0, {"HSM": "warn"}),
        ({"error": "away", "next_step": "look"}, 0, {"HSM": "fail"}),
    ],
)
def test_a_token_and_its_stamp_are_checked(changed, holder, wrong):
    assert levels(judge.hsm(replace(HSM, **changed), ME, replace(HERE, holder=holder))) == wrong


def test_too_few_open_files_and_too_little_memory_are_warnings():
    good = MachineFacts(4096, 0, 4 * GIB, "quorumvault 1", "3.11")
    assert levels(judge.machine(good, 3776)) == {}
    poor = replace(good, open_files=1024, memory_available=GIB // 4)
    assert levels(judge.machine(poor, 3776)) == {"open files": "warn", "memory": "warn"}


def test_every_finding_is_one_line():
    assert line(judge.fail("HSM", "two\nlines", "a\x0bstep")) == "[FAIL] HSM: two lines; a step"


@pytest.mark.parametrize(
    ("changed", "founder", "step"),
    [
        ({}, True, ""),
        ({"stamp_holder": "node 1 of the old life"}, True, "provision a new token"),
        ({"stamped": 0, "stored": None}, True, "run quorumvault-local restore"),
        ({"stamped": 0, "stored": None}, False, ""),
    ],
)
def test_the_next_step_of_a_restore_is_shown(changed, founder, step):
    found = judge.hsm(replace(HSM, **changed), ME, HERE, 7, founder=founder)[-1]
    assert found.next_step.partition(" (")[0].rpartition(", ")[2] == step
