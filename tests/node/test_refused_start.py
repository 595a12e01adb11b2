"""A refused start and `doctor` name the same first cause, and suggest nothing destructive."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

import pytest

from node.startup.checks import first_cause
from tests.support.abilities import mount, needs_root, skip_unless_mounting_is_allowed
from tests.support.node import node_folders
from tests.support.node.running import running

pytestmark = pytest.mark.slow

DESTRUCTIVE = re.compile(r"member replace|replace the node|initialise|provision|wipe")
WITHOUT_PRIVILEGES = ("setpriv", "--bounding-set=-dac_override,-dac_read_search")
PREFIX = () if os.geteuid() else WITHOUT_PRIVILEGES


@pytest.fixture(scope="module")
def healthy(tmp_path_factory):
    made = node_folders.make(tmp_path_factory.mktemp("refused"))
    running(made, lambda: None)
    return made


@pytest.fixture
def node(healthy, tmp_path, monkeypatch):
    copy = healthy.copy(tmp_path / "node")
    monkeypatch.setenv("SOFTHSM2_CONF", str(copy.root / "softhsm2.conf"))
    return copy


def run(node, prefix, *command):
    arguments = (*command, "--config", str(node.config))
    if not prefix:
        return node.run(*arguments)
    program = [*prefix, sys.executable, "-m", "quorumvault_cli", *arguments]
    done = subprocess.run(program, capture_output=True, text=True, timeout=60, check=False)
    return done.returncode, done.stdout, done.stderr


def explained(node, prefix=()):
    """Return the last line of a start, which must be the only failure that `doctor` advises on."""
    code, _, log = run(node, prefix, "node", "run")
    assert code != 0
    line = log.splitlines()[-1]
    findings = json.loads(run(node, prefix, "doctor", "-o", "json")[1])["findings"]
    first, *others = (each for each in findings if each["level"] == "fail")
    assert first["found"] in line
    assert first["next_step"]
    assert [each for each in others if each["next_step"] and "median" not in each["found"]] == []
    assert not DESTRUCTIVE.search(f"{line} {first} {others}")
    return line


@contextmanager
def with_mode(node, pattern, mode):
    path = min(node.root.glob(pattern))
    before = path.stat().st_mode
    path.chmod(mode)
    try:
        yield path
    finally:
        path.chmod(before)


@pytest.mark.parametrize(
    ("pattern", "mode", "lacks"),
    [
        ("tokens/*", 0, "readable"),
        ("tokens", 0, "readable"),
        ("tokens/*/token.object", 0, "readable"),
        ("softhsm2.conf", 0, "readable"),
        ("pin", 0, "readable"),
        ("key.pem", 0, "readable"),
        ("cluster.json", 0, "readable"),
        ("data", 0, "readable"),
        ("data/identity.json", 0, "readable"),
        ("data/node.lock", 0o400, "writable"),
        ("data/store", 0, "readable"),
        ("data/store/data.mdb", 0, "readable"),
        ("data/store/lock.mdb", 0o400, "writable"),
        ("data/audit", 0, "readable"),
        ("data/audit/trail.sqlite", 0o400, "writable"),
    ],
)
@pytest.mark.sample(1)
def test_a_file_without_permission_is_named_with_its_owner_and_mode(node, pattern, mode, lacks):
    with with_mode(node, pattern, mode) as path:
        line = explained(node, PREFIX)
    user = os.geteuid()
    assert f"{path} is not {lacks} for user {user} (owner {user}, mode {mode:04o})" in line


def take_from_node_2(node, *names):
    for name in names:
        shutil.copy(node.authority / "nodes/2" / name, node.root)


def swap_the_disk(node):
    take_from_node_2(node, "cert.pem", "key.pem")
    identity = node.data / "identity.json"
    identity.write_text(identity.read_text().replace('"node_id":1', '"node_id":2'))


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (swap_the_disk, "data belongs to node 2"),
        (lambda node: node.edit("node_id = 1", "node_id = 2"), "data belongs to node 1"),
        (lambda node: take_from_node_2(node, "cert.pem"), "cert.pem belongs to node 2"),
        (lambda node: take_from_node_2(node, "key.pem"), "is not the key of tls.cert_file"),
        (lambda node: (node.root / "pin").write_text("4321"), "refused the PIN"),
        (lambda node: node.edit("seat-1", "seat-2"), "which shows 'seat-1'"),
        (lambda node: (node.root / "cluster.json").unlink(), "mount its disk"),
    ],
    ids=["disk", "node_id", "certificate", "key", "PIN", "label", "missing file"],
)
@pytest.mark.sample(2)
def test_a_mix_up_has_one_remedy(node, fault, words):
    fault(node)
    assert words in explained(node)


@contextmanager
def own_disk(folder):
    kept = folder.rename(folder.with_name("kept"))
    folder.mkdir()
    mount("-t", "tmpfs", "-o", "size=20g,nr_inodes=100", "none", folder)
    try:
        yield shutil.copytree(kept, folder, dirs_exist_ok=True)
    finally:
        subprocess.run(["/bin/umount", folder], check=True)


def use_up_inodes(folder):
    with suppress(OSError):
        for number in range(100):
            (folder / f"spool-{number}").touch()


def remount_read_only(folder):
    mount("-o", "remount,ro", folder)


@pytest.mark.parametrize(
    ("fault", "words"),
    [
        (use_up_inodes, "has run out of inodes (0 of 100 are free)"),
        (remount_read_only, "is mounted read-only"),
    ],
)
@pytest.mark.sample(1)
def test_a_disk_that_takes_no_file_is_named(node, fault, words):
    with own_disk(node.data) as disk:
        fault(disk)
        line = explained(node)
    assert f"the disk of {disk}" in line
    assert words in line


@pytest.mark.parametrize("fault", [use_up_inodes, remount_read_only])
def test_the_disk_of_the_token_is_checked_too(node, fault):
    with own_disk(node.root / "tokens") as disk:
        assert first_cause(node.config) == ""
        fault(disk)
        assert first_cause(node.config).startswith(f"the disk of {disk}")


def test_each_earlier_cause_takes_the_place_of_the_later_ones(node):
    assert first_cause(node.config) == ""
    take_from_node_2(node, "key.pem")
    assert "is not the key" in first_cause(node.config)
    swap_the_disk(node)
    assert "data belongs to node 2" in first_cause(node.config)
    with own_disk(node.data):
        use_up_inodes(node.data)
        assert "inodes" in first_cause(node.config)
        node.edit('pin_file = "pin"', 'pin_file = "hunter2"')
        assert first_cause(node.config).startswith("hsm.pin_file cannot be read")


def test_files_that_a_start_does_not_need_hide_no_cause(node):
    (node.data / "lost+found").mkdir()
    (node.root / "tokens/other").mkdir()
    (node.root / "pin").write_text("4321")
    modes = {"data/lost+found": 0, "tokens/other": 0o500, "data/identity.json": 0o400}
    with ExitStack() as undo:
        for each in modes.items():
            undo.enter_context(with_mode(node, *each))
        assert "refused the PIN" in run(node, PREFIX, "node", "run")[2]


def test_a_failed_check_does_not_refuse_a_node_that_can_start(node):
    with own_disk(node.data):
        use_up_inodes(node.data)
        for number in range(6):
            (node.data / f"spool-{number}").unlink()
        assert "inodes" in first_cause(node.config)
        assert running(node, lambda: None)[1] == 0


@needs_root
@pytest.mark.gate
def test_a_node_in_another_container_is_named(node):
    skip_unless_mounting_is_allowed()
    container = ("unshare", "--pid", "--net", "--fork", "--mount-proc")

    def outputs():
        return run(node, container, "node", "run")[2], run(node, container, "doctor")[1]

    for output in running(node, outputs)[0]:
        assert re.search(r"data is in use by .* in another container", output)
