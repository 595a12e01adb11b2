"""`member update` without running nodes, and which changed cluster files a node accepts."""

from __future__ import annotations

import socket

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from cluster.membership.cluster_file import ClusterFileError, at_level, load, moved, replaced, save
from node.config import tls_files
from node.config.cluster_updates import refusal
from quorumvault_cli.program import app
from tests.support.admin.directory_commands import fail_at, file_contents, read_tls_files, run
from tests.support.name_server import name_server


def update(directory, options):
    return run("member", "update", *options.split(), "--cluster", directory)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        ("3", 2, "give --host"),
        ("9 --host 127.0.0.2", 7, "not in the cluster file"),
        ("3 --host 127.0.0.2:7443", 2, "without a port"),
        ("3 --host 0.0.0.0 --force", 2, "at which others reach"),
        ("3 --peer 127.0.0.2:1 --ops 127.0.0.2:1", 2, "is already"),
        ("3 --host 127.0.0.2", 5, "no quorum"),
        ("3 --host 127.0.0.2 --force --authority-key missing", 2, "CA key"),
        ("3 --host 127.0.0.2 --force --dry-run", 0, "127.0.0.2"),
    ],
)
def test_a_refused_or_empty_update_changes_no_file(directory, options, code, message):
    before = file_contents(directory)
    found, line = update(directory, options)
    assert (found, message in line, file_contents(directory)) == (code, True, before), line


def test_a_name_must_resolve(directory, monkeypatch):
    def unknown(*_):
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    assert "typo.test does not resolve" in update(directory, "3 --host typo.test")[1]


def test_addresses_cannot_be_updated_below_level_3(created, directory):
    old = at_level(created[1].cluster, 1)
    save(directory / "cluster.json", old)
    assert update(directory, "3 --host 127.0.0.2 --force")[0] == 8
    with pytest.raises(ClusterFileError, match="below level 3"):
        moved(old, 3, {"peer": "a.test:1"})


@pytest.mark.slow
@pytest.mark.parametrize("rename", range(4))
def test_an_interrupted_update_is_repeated(directory, monkeypatch, rename):
    options = "3 --host 127.0.0.2 --force"
    with monkeypatch.context() as patch:
        fail_at(patch, "replace", rename)
        assert update(directory, options)[0] in (1, 2)
    for _ in range(2):
        assert update(directory, options)[0] == 4
    entry = load(directory / "cluster.json").node(3)
    assert entry.moves == 1
    assert "127.0.0.2" in tls_files.hosts(read_tls_files(directory, "nodes/3").own)
    assert entry.client in (directory / "operator/connection.json").read_text()


@pytest.mark.parametrize("missing", [False, True])
def test_a_connection_file_that_is_written_anew_gets_a_warning(directory, missing):
    if missing:
        (directory / "operator/connection.json").unlink()
    arguments = f"member update 3 --host 127.0.0.2 --force --cluster {directory}".split()
    assert ("has no signing_keys" in CliRunner().invoke(app, arguments).stderr) == missing


def test_a_node_accepts_newer_addresses_but_no_other_change_with_them(created):
    first = created[1].cluster
    second = moved(first, 1, {"peer": "a.test:1"})
    third = moved(second, 1, first.node(1).addresses)
    fourth = replaced(third, 1, replace(third.node(1), id=6))
    history = [first, second, third, fourth]
    for early, current in enumerate(history):
        assert [not refusal(current, each) for each in history] == [n >= early for n in range(4)]
    assert "last addresses of node 1" in refusal(second, moved(first, 1, {"peer": "b.test:1"}))
    one, two, *others = first.nodes
    swapped = replace(one, seat=2, moves=1), replace(two, seat=1, moves=1), *others
    assert refusal(first, replace(first, nodes=swapped))


@pytest.mark.parametrize("option", ["--host b.test.", "--peer b.test.:7443"])
def test_a_name_keeps_its_final_dot(directory, monkeypatch, option):
    with name_server(monkeypatch):
        arguments = f"member update 3 {option} --force --cluster {directory}".split()
        CliRunner().invoke(app, arguments)
    assert load(directory / "cluster.json").node(3).peer.startswith("b.test.:")
    assert "b.test" in tls_files.hosts(read_tls_files(directory, "nodes/3").own)
