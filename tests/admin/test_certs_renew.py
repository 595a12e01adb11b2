"""`certs renew` from a timer: when it is due, in place, and with an external authority."""

from __future__ import annotations

import dataclasses
import datetime as dt
import json
import shutil
from types import SimpleNamespace

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.membership import cluster_file
from cluster.membership.restore_point import Restore
from cluster.transport.certificates import Authority, in_use_from
from cluster.transport.chains import authorities_of
from cluster.vault_backup.document import Author, Summary, new_id, read_document
from node.config import tls_files
from node.monitoring.collectors import certificate_metrics
from quorumvault_admin.certs import key_pair, sign_command
from quorumvault_admin.client import AdminClient
from quorumvault_admin.create import issue_for_node
from quorumvault_cli.vault_access import _default_state
from tests.support.admin.directory_commands import (
    ROTATION_STEPS,
    fail_at,
    file_contents,
    read_tls_files,
    run,
    take_rotation_steps,
)
from tests.support.admin.external_ca import ExternalCa, age


@pytest.fixture
def external(directory, tmp_path):
    authority = ExternalCa(tmp_path)
    authority.trust(directory / "ca.pem")
    return authority


def renewed(*arguments):
    code, output = run("certs", "renew", *arguments, "-o", "json")
    assert code == 0, output
    rows = json.loads(output)["certificates"]
    return [row["uri"].rpartition("/")[2] for row in rows if row["renewed"]]


def refused(directory, command):
    before = file_contents(directory)
    result = run("certs", "renew", directory, "--node", 2, "--sign-command", command)
    assert file_contents(directory) == before
    return result


def test_node_certificates_expire_a_week_apart_after_creation_renewal_and_rotation(directory):
    def days():
        found = (read_tls_files(directory, f"nodes/{n}").own for n in range(1, 6))
        return [(each.not_valid_after_utc - in_use_from(each)).days for each in found]

    first = days()
    renewed(directory, "--all")
    second = days()
    take_rotation_steps(directory, *ROTATION_STEPS)
    assert first == second == days() == [398, 391, 384, 377, 370]


def test_a_timer_renews_each_due_certificate_once(directory):
    for folder, days_left in (("nodes/1", 101), ("nodes/2", 99), ("operator", -5)):
        age(directory, folder, days_left)
    (directory / "nodes/3/key.pem").write_text("")
    path = directory / "cluster.json"
    cluster_file.save(path, cluster_file.moved(cluster_file.load(path), 4, {"client": "a.test:1"}))
    assert renewed(directory, "--all", "--if-due") == ["2", "3", "4", "operator"]
    before = file_contents(directory)
    assert renewed(directory, "--all", "--if-due") == []
    assert file_contents(directory) == before


@pytest.mark.parametrize("rename", [0, 1])
def test_certificate_and_key_still_match_after_a_crash(directory, monkeypatch, rename):
    for option in (("--node", 1), ("--operator", "operator")):
        with monkeypatch.context() as patch:
            fail_at(patch, "replace", rename)
            assert run("certs", "renew", directory, *option) == (1, "interrupted")
    tls_files.check_key(read_tls_files(directory, "nodes/1"))
    AdminClient.from_connection(directory / "operator/connection.json")
    assert renewed(directory, "--all", "--if-due") == []
    assert key_pair.match(*key_pair.files(directory / "nodes/1"))


def test_a_folder_is_renewed_only_for_its_owner_and_stays_readable(directory, tmp_path):
    folder = shutil.copytree(directory / "nodes/2", tmp_path / "etc")
    (folder / "key.pem").chmod(0o640)
    assert run("certs", "renew", directory, "--node", 3, "--folder", folder)[0] == 8
    assert renewed(directory, "--node", 2, "--folder", folder) == ["2"]
    assert read_tls_files(directory, folder).own != read_tls_files(directory, "nodes/2").own
    assert (folder / "key.pem").stat().st_mode & 0o777 == 0o640


def test_an_operator_renews_an_expired_certificate_in_place(directory, external):
    age(directory, "operator", -1)
    options = "--connection", directory / "operator/connection.json", "--if-due"
    assert run("certs", "renew", *options) == (2, "give either --sign-command or --authority-key")
    assert renewed(*options, "--sign-command", external.command()) == ["operator"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"options": "-subj /CN=2"}, "lacks OU=seat 2"),
        ({"options": "-subj '/OU=seat 2/OU=restore 9/CN=2'"}, "adds OU=restore 9"),
        ({"options": "-subj '/OU=seat 2/CN=9'"}, "lacks CN=2, adds CN=9"),
        ({"options": "-out discarded"}, "another key"),
        ({"extension": "subjectAltName=IP:127.0.0.1"}, "lacks name quorumvault://"),
        ({"extension": "subjectAltName=DNS:other.test"}, "adds name other.test"),
        ({"extension": "extendedKeyUsage=serverAuth"}, "lacks usage clientAuth"),
        ({"extension": "basicConstraints=CA:TRUE"}, "adds CA:TRUE"),
        ({"then": "true"}, "unable to get local issuer"),
    ],
)
def test_a_certificate_that_differs_from_the_request_is_refused(
    directory, external, changes, message
):
    code, line = refused(directory, external.command(**changes))
    assert (code, message in line) == (2, True), line


def test_a_certificate_must_name_every_host_of_the_node_even_loopback(created, directory, external):
    uri = f"quorumvault://{created[1].cluster.cluster_id}/node/2"
    command = external.command(extension=f"subjectAltName=URI:{uri}")
    assert "it lacks name 127.0.0.1;" in refused(directory, command)[1]


def test_an_unknown_authority_is_refused(directory, tmp_path):
    assert "ca.pem has the root" in refused(directory, ExternalCa(tmp_path).command())[1]


def test_a_certificate_for_a_restored_vault_must_name_the_restore(created, directory, external):
    point = Restore(epoch=7, revision=0, guesses=3, nonce="0" * 32, files=(), backups=(), ended=())
    restored = msgspec.structs.replace(created[1].cluster, restore=point)
    cluster_file.save(directory / "cluster.json", restored)
    command = external.command("-subj '/OU=seat 2/CN=2'")
    assert "lacks OU=restore 7" in refused(directory, command)[1]
    renewed(directory, "--node", 2, "--sign-command", external.command())
    tls_files.check_identity(read_tls_files(directory, "nodes/2"), restored, restored.node(2))


@pytest.mark.parametrize(
    ("command", "code", "message"),
    [
        ("", 2, "not an executable"),
        ("'sign", 2, "quotes"),
        ("false secret", 3, "false ended with exit code 1"),
        ("true", 2, "it is empty"),
        ("cat", 2, "a certificate request"),
        ("yes", 2, "more than 65,536 bytes"),
        ("sleep 1000", 124, "did not end"),
        ("sh -c 'exec sleep 1000 >&-'", 124, "did not end"),
    ],
)
def test_a_failing_command_changes_nothing(directory, monkeypatch, command, code, message):
    if code == 124:
        monkeypatch.setattr(sign_command, "TIMEOUT_S", 0.05)
    found, line = refused(directory, command)
    assert (found, message in line) == (code, True), line


def test_the_certificate_of_a_backup_chains_through_its_intermediate_to_the_root(
    created, directory, external
):
    renewed(directory, "--node", 2, "--sign-command", external.command())
    tls, cluster = read_tls_files(directory, "nodes/2"), created[1].cluster
    summary = Summary(id=new_id(0, 2), cluster_id=cluster.cluster_id, epoch=0, node=2, time=0)
    data = Author(bytes(32), tls.cert_pem, tls.key_pem).write(summary, b"")
    document = read_document(data, Summary, "backup")
    assert [document.issued_by([each]) for each in tls.authorities] == [False, True]
    by_node = issue_for_node(Authority(tls.cert_pem, tls.key_pem), cluster, cluster.node(3))
    key_pair.exchange(directory / "nodes/3", by_node)
    assert not authorities_of(read_tls_files(directory, "nodes/3").own, tls.chain, tls.authorities)


def test_a_node_reports_the_end_of_an_intermediate_that_expires_first(directory, external):
    ends = dt.datetime.now(dt.UTC).replace(microsecond=0) + dt.timedelta(days=20)
    renewed(directory, "--node", 2, "--sign-command", external.command())
    tls = read_tls_files(directory, "nodes/2")
    own, old = tls.chain
    assert tls.first_to_expire == own
    builder = x509.CertificateBuilder(
        old.issuer,
        old.subject,
        old.public_key(),
        1,
        old.not_valid_before_utc,
        ends,
        [*old.extensions],
    )
    key = load_pem_private_key(external.root.private_key_pem.bytes(), None)
    pair = dataclasses.replace(tls, chain=(own, builder.sign(key, hashes.SHA256())))
    metric, _starts = certificate_metrics(SimpleNamespace(pair=pair, public=None), None)
    assert {each.labels["certificate"]: each.value for each in metric.samples}[
        "node"
    ] == ends.timestamp()


def test_an_external_root_survives_a_rotation_and_keeps_the_names_of_state_files(
    created, directory, external
):
    before, after = (_default_state(each / "ca.pem", "a", "b") for each in (created[0], directory))
    assert before == after
    take_rotation_steps(directory, *ROTATION_STEPS)
    assert external.root.cert_pem.bytes() in (directory / "ca.pem").read_bytes()
