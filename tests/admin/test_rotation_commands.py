"""`certs authority`, `hsm repack`, and what node certificates must name; without running nodes."""

from __future__ import annotations

import datetime as dt
import json
import shutil

import msgspec
import pytest
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.membership import cluster_file
from cluster.membership.restore_point import Restore
from cluster.transport import certificates
from cluster.transport.certificates import authority_number, is_issued_by, peer_identity
from hsm.ceremony import join_seat_key
from hsm.errors import WordsWrong
from hsm.package import open_package
from node.config import tls_files
from node.config.files import ConfigError
from quorumvault_admin.certs import key_pair
from quorumvault_admin.directory import save_directory
from quorumvault_admin.members import new_node
from quorumvault_admin.members.plan import change_of
from quorumvault_cli.vault_access import _default_state
from quorumvault_engines.inputs.keys import read_certificates
from tests.support.admin.directory_commands import (
    ROTATION_STEPS,
    fail_at,
    file_contents,
    read_tls_files,
    run,
    take_rotation_steps,
)


def check_rotated(directory):
    (new,), (old,) = (read_certificates(directory / n, n) for n in ("ca.pem", "former-ca.pem"))
    assert (authority_number(old), authority_number(new)) == (1, 2)
    nodes = cluster_file.load(directory / "cluster.json").nodes
    for name in ("operator", *(f"nodes/{each.id}" for each in nodes)):
        tls_files.check_key(read_tls_files(directory, name))
        assert is_issued_by(read_tls_files(directory, name).own, new)
    assert is_issued_by(key_pair.certificate(directory / "nodes/1/cert.pem.old"), old)
    assert [path.name for path in (directory / "offline").iterdir()] == ["ca.key"]


def replace_node(directory, old):
    change = change_of(cluster_file.load(directory / "cluster.json"), old, None, {})
    new_node.write_folder(directory, change.after, old, key_pair.authority(directory))
    save_directory(directory, change.after, pytest.fail)
    return change.after


def test_a_step_out_of_order_names_the_right_one_and_changes_nothing(directory):
    for due in ROTATION_STEPS:
        before = file_contents(directory)
        for step in set(ROTATION_STEPS) - {due}:
            code, said = run("certs", "authority", directory, step)
            assert (code, f"the next step is {due}" in said) == (8, True)
        assert json.loads(run("certs", "authority", directory, "-o", "json")[1])["due"] == due[2:]
        assert file_contents(directory) == before
        take_rotation_steps(directory, due)
    check_rotated(directory)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("step", "rename"), [(0, 0), (0, 1), *((1, n) for n in (0, 1, 2, 10, 11, 12)), (2, 0), (2, 1)]
)
def test_an_interrupted_step_is_repeated(directory, monkeypatch, step, rename):
    take_rotation_steps(directory, *ROTATION_STEPS[:step])
    with monkeypatch.context() as patch:
        fail_at(patch, "replace", rename)
        assert run("certs", "authority", directory, ROTATION_STEPS[step], "--offline") == (
            1,
            "interrupted",
        )
    take_rotation_steps(directory, *ROTATION_STEPS[step:])
    check_rotated(directory)


def test_an_expired_authority_names_the_rotation_that_replaces_it(directory, monkeypatch):
    past = [dt.datetime(year, 1, 1, tzinfo=dt.UTC) for year in (2000, 2010)]
    with monkeypatch.context() as patch:
        patch.setattr(certificates, "_validity", lambda _days: past)
        expired = certificates.create_authority("demo")
    (directory / "ca.pem").write_bytes(expired.cert_pem)
    (directory / "offline/ca.key").write_bytes(expired.key_pem)
    assert "certs authority" in run("certs", "renew", directory, "--all")[1]
    take_rotation_steps(directory, *ROTATION_STEPS)
    assert run("certs", "renew", directory, "--all") == (0, "")


def test_nothing_is_switched_when_no_node_answers(directory):
    take_rotation_steps(directory, "--next")
    before = file_contents(directory)
    assert run("certs", "authority", directory, "--switch")[0] == 3
    assert file_contents(directory) == before


def test_a_new_key_that_was_moved_away_does_not_look_like_a_finished_switch(directory):
    take_rotation_steps(directory, "--next")
    (directory / "offline/ca.next.key").unlink()
    code, said = run("certs", "authority", directory, "--finish", "--offline")
    assert (code, "put it back" in said) == (2, True)


def test_a_lost_key_is_replaced_but_a_foreign_one_is_not_overwritten(directory):
    shutil.copy(directory / "operator/key.pem", directory / "offline/ca.key")
    assert run("certs", "authority", directory, "--next")[0] == 2
    shutil.rmtree(directory / "offline")
    take_rotation_steps(directory, *ROTATION_STEPS)
    check_rotated(directory)


def test_other_commands_work_between_the_steps(directory):
    for step, old, issuer in (("--next", 4, 0), ("--switch", 5, 1)):
        take_rotation_steps(directory, step)
        replace_node(directory, old)
        assert run("certs", "renew", directory, "--node", 2)[0] == 0
        renewed = read_tls_files(directory, "nodes/2")
        assert is_issued_by(renewed.own, renewed.authorities[issuer])
        assert "new authority" in run("certs", "list", directory)[1]
    take_rotation_steps(directory, "--finish")
    check_rotated(directory)
    assert (directory / "nodes/6/ca.pem").read_bytes() == (directory / "ca.pem").read_bytes()


def test_the_record_commands_keep_their_state_file_through_two_rotations(directory):
    first = _default_state(directory / "ca.pem", "demo", "ada")
    for step in ROTATION_STEPS * 2:
        take_rotation_steps(directory, step)
        assert _default_state(directory / "ca.pem", "demo", "ada") == first
    assert len(read_certificates(directory / "former-ca.pem", "former")) == 2


def test_issuing_replaces_a_leftover_certificate_but_never_a_key(directory):
    command = ("certs", "issue", directory, "--node", 1, "--out", directory / "nodes/1")
    pair = [path.read_bytes() for path in key_pair.files(directory / "nodes/1")]
    assert run(*command)[0] == 8
    assert [path.read_bytes() for path in key_pair.files(directory / "nodes/1")] == pair
    (directory / "nodes/1/key.pem").unlink()
    assert run(*command)[0] == 0
    tls_files.check_key(read_tls_files(directory, "nodes/1"))


def test_every_certificate_of_a_restored_vault_must_name_the_restore(directory):
    before = cluster_file.load(directory / "cluster.json")
    point = Restore(epoch=7, revision=0, guesses=3, nonce="0" * 32, files=(), backups=(), ended=())
    restored = msgspec.structs.replace(before, restore=point)
    cluster_file.save(directory / "cluster.json", restored)
    with pytest.raises(ConfigError, match="lacks the mark 'restore 7'"):
        tls_files.check_identity(read_tls_files(directory, "nodes/1"), restored, restored.node(1))
    run("certs", "renew", directory, "--node", 1)
    run("certs", "issue", directory, "--node", 2, "--out", directory / "issued")
    restored = replace_node(directory, 3)
    for name, node in (("nodes/1", 1), ("issued", 2), ("nodes/6", 6)):
        tls_files.check_identity(read_tls_files(directory, name), restored, restored.node(node))
    take_rotation_steps(directory, *ROTATION_STEPS)
    tls_files.check_identity(read_tls_files(directory, "nodes/4"), restored, restored.node(4))
    with pytest.raises(ConfigError, match="from before that restore"):
        tls_files.check_identity(read_tls_files(directory, "nodes/1"), before, before.node(1))


def test_a_stored_former_id_is_in_no_certificate_and_ends_with_the_next_replacement(directory):
    def uris(node):
        chain = read_tls_files(directory, f"nodes/{node}").chain
        ders = (each.public_bytes(Encoding.DER) for each in chain)
        return [peer_identity(der, before.cluster_id).node_id for der in ders]

    before = cluster_file.load(directory / "cluster.json")
    entry = msgspec.structs.replace(before.node(3), id=6, known_as=3)
    after = cluster_file.replaced(before, 3, entry)
    new_node.write_folder(directory, after, 3, key_pair.authority(directory))
    save_directory(directory, after, pytest.fail)
    take_rotation_steps(directory, *ROTATION_STEPS)
    tls_files.check_identity(read_tls_files(directory, "nodes/6"), after, entry)
    assert uris(6) == [6]
    assert not replace_node(directory, 6).node(7).known_as
    assert uris(7) == [7]


def test_a_stored_former_id_must_be_of_the_same_seat(created):
    cluster = created[1].cluster
    other_seat = msgspec.structs.replace(cluster.node(3), id=6, known_as=2)
    with pytest.raises(cluster_file.ClusterFileError, match="a retired node of seat 3"):
        cluster_file.replaced(cluster, 3, other_seat)


def repack(directory, words, package="seats/seat-2.package", out="new.package"):
    files = ("--package", directory / package, "--out", directory / out)
    return run("hsm", "repack", *files, "--shares-dir", directory / "words", stdin="\n".join(words))


def test_the_new_package_has_the_same_keys_and_opens_only_with_the_new_words(created, directory):
    old_words = created[1].shares[2][:3]
    assert repack(directory, old_words) == (0, "")
    files = sorted((directory / "words").iterdir())
    old, new = ((directory / name).read_bytes() for name in ("seats/seat-2.package", "new.package"))
    new_key = join_seat_key([path.read_text() for path in files[2:]])
    assert open_package(new, new_key) == open_package(old, join_seat_key(old_words))
    with pytest.raises(WordsWrong):
        open_package(new, join_seat_key(old_words))
    assert {path.stat().st_mode & 0o777 for path in (*files, directory / "new.package")} == {0o600}
    assert repack(directory, old_words, out="third.package")[0] == 8


@pytest.mark.parametrize(
    ("seats", "options", "code", "said"),
    [
        ((1, 1, 1), {}, 6, "do not open the package of seat 2"),
        ((2, 2, 1), {}, 6, "different seats"),
        ((2, 2, 2), {"out": "seats/seat-2.package"}, 8, "exists"),
        ((2, 2, 2), {"out": "nowhere/new"}, 2, "folder does not exist"),
        ((2, 2, 2), {"package": "ca.pem"}, 2, "no seat package"),
    ],
)
def test_a_refused_repack_writes_nothing(created, directory, seats, options, code, said):
    before = file_contents(directory)
    words = [created[1].shares[seat][n] for n, seat in enumerate(seats)]
    result = repack(directory, words, **options)
    assert (result[0], said in result[1]) == (code, True)
    assert file_contents(directory) == before


@pytest.mark.parametrize("sync", [0, 4, 7, 8])
def test_a_repack_that_the_disk_refuses_leaves_nothing(created, directory, monkeypatch, sync):
    before = file_contents(directory)
    fail_at(monkeypatch, "fsync", sync)
    assert repack(directory, created[1].shares[2][:3]) == (1, "interrupted")
    assert file_contents(directory) == before
