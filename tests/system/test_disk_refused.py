"""A node refuses a directory or token that is not its own, or is damaged or old.

It prints one line with the next step, and changes nothing in the directory.
raft-host.md, Enrolment; exit codes: docs/reference/exit-codes.md, Exit codes.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import struct
import sys
import uuid
from typing import TYPE_CHECKING

import pytest

from chaos.process.disk import PAGE_BYTES, STORE_FILE, why_no_mount
from cluster.storage.data_dir import DataDir
from tests.support.abilities import mount
from tests.support.system.disk_vault import unmount
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.system.disk_vault import DiskVault

pytestmark = pytest.mark.system

VICTIM, OTHER = 5, 4
REPLACE = (
    f"replace the node with 'quorumvault member replace {VICTIM} --cluster DIR'"
    " (docs/operate/replace.md)"
)
needs_mount = pytest.mark.skipif(why_no_mount() is not None, reason=str(why_no_mount()))


@pytest.fixture(scope="module")
def _down(small_vault: DiskVault) -> Iterator[DiskVault]:
    """Node 5 is stopped, and there is a copy of its directory from an earlier start."""
    vault = small_vault
    vault.kill(VICTIM)
    vault.disks[VICTIM].copy()
    vault.restart(VICTIM)
    vault.kill(VICTIM)
    yield vault
    vault.restart(VICTIM)  # after each refusal the right directory must be unchanged


@pytest.fixture
def down(_down: DiskVault) -> Iterator[DiskVault]:
    """Like `_down`; the test must restore the directory."""
    right = fingerprint(_down.data_dir(VICTIM))
    yield _down
    assert fingerprint(_down.data_dir(VICTIM)) == right


def fingerprint(directory: Path) -> dict[str, str]:
    return {
        str(path.relative_to(directory)): hashlib.sha256(path.read_bytes()).hexdigest()
        for path in sorted(directory.rglob("*"))
        if path.is_file() and path.name not in ("node.lock", "lock.mdb")
    }


@pytest.fixture
def aside(down: DiskVault) -> Iterator[Path]:
    """Keeps a copy of the right contents, and restores them after the test."""
    directory = down.data_dir(VICTIM)
    kept = directory.parent / "kept"
    shutil.copytree(directory, kept)
    yield kept
    replace(directory, kept)
    shutil.rmtree(kept)


def replace(directory: Path, contents: Path | None) -> None:
    """Exchange the contents of the directory, which may be a mount."""
    for entry in directory.iterdir():
        shutil.rmtree(entry) if entry.is_dir() else entry.unlink()
    if contents is not None:
        shutil.copytree(contents, directory, dirs_exist_ok=True)


@pytest.mark.usefixtures("aside")
def test_a_node_does_not_start_from_a_store_with_a_flipped_bit(down: DiskVault) -> None:
    """tests/cluster/test_store_flips.py flips bits everywhere."""
    file = down.data_dir(VICTIM) / STORE_FILE
    data = file.read_bytes()
    metas = [struct.unpack_from("<QQQ", data, page * PAGE_BYTES + 128) for page in (0, 1)]
    _, root = max((txn, main_root) for main_root, _, txn in metas)
    with file.open("r+b") as opened:
        opened.seek(root * PAGE_BYTES + PAGE_BYTES - 1)
        byte = opened.read(1)[0]
        opened.seek(-1, os.SEEK_CUR)
        opened.write(bytes((byte ^ 2,)))
    code, line = down.refused(VICTIM)
    assert code == 1
    assert "page" in line, line
    assert "check the disk, keep the directory for inspection, and replace the node" in line
    assert "quorumvault member replace" in line


def test_an_old_copy_of_the_directory_is_refused(down: DiskVault) -> None:
    down.disks[VICTIM].use_copy()
    code, line = down.refused(VICTIM)
    down.disks[VICTIM].restore_original()
    assert code == 8
    assert "the data directory is older than the HSM's stamp (incarnation" in line
    assert line.endswith(REPLACE)


@pytest.mark.usefixtures("aside")
def test_an_empty_directory_of_a_node_that_has_run_is_refused(down: DiskVault) -> None:
    replace(down.data_dir(VICTIM), None)
    code, line = down.refused(VICTIM)
    assert code == 8
    assert f"the data directory is empty, but node {VICTIM} has run before" in line
    assert "mount its disk if that is missing" in line
    assert line.endswith(REPLACE)


def test_swapped_directories_are_refused_and_their_owners_named(
    down: DiskVault, aside: Path
) -> None:
    vault = down
    theirs = vault.data_dir(OTHER)
    vault.kill(OTHER)
    kept = theirs.parent / "kept"
    shutil.copytree(theirs, kept)
    try:
        replace(theirs, aside)
        replace(vault.data_dir(VICTIM), kept)
        for node, owner in ((VICTIM, OTHER), (OTHER, VICTIM)):
            code, line = vault.refused(node)
            assert code == 8
            assert f"belongs to node {owner} of vault {vault.cluster.cluster_id}, not to" in line
            assert line.endswith("correct data_dir or node_id")
    finally:
        replace(theirs, kept)
        shutil.rmtree(kept)
        vault.restart(OTHER)


def test_another_nodes_store_in_the_right_directory_is_refused(
    down: DiskVault, aside: Path
) -> None:
    vault = down
    vault.cluster.pause(OTHER)
    try:
        store = vault.data_dir(VICTIM) / "store"
        shutil.rmtree(store)
        shutil.copytree(vault.data_dir(OTHER) / "store", store)
    finally:
        vault.cluster.resume(OTHER)
    assert (aside / "store").exists()
    code, line = vault.refused(VICTIM)
    assert code == 8
    assert "was written with another node's state key" in line
    assert line.endswith("use the directory and the HSM token of the same node")


@pytest.mark.usefixtures("aside")
def test_the_directory_of_another_cluster_is_refused(down: DiskVault) -> None:
    directory, foreign = down.data_dir(VICTIM), uuid.uuid4()
    replace(directory, None)
    DataDir.claim(directory, foreign, VICTIM).release()
    code, line = down.refused(VICTIM)
    assert code == 8
    assert f"belongs to node {VICTIM} of vault {foreign}" in line
    assert line.endswith("correct data_dir or node_id")
    # Even with a corrected identity.json, the directory does not belong to this node.
    replace(directory, None)
    DataDir.claim(directory, uuid.UUID(down.cluster.cluster_id), VICTIM).release()
    code, line = down.refused(VICTIM)
    assert (code, line.endswith(REPLACE)) == (8, True)


def test_a_second_process_on_one_directory_is_refused_and_the_first_goes_on(
    down: DiskVault,
) -> None:
    vault = down
    node, first = vault.cluster.nodes[VICTIM], vault.cluster.nodes[OTHER]
    config = node.config.read_text()
    try:
        # The node has its own ports and token, but the directory of a running node.
        node.config.write_text(config.replace(str(node.data_dir), str(first.data_dir)))
        code, line = vault.refused(VICTIM)
    finally:
        node.config.write_text(config)
    assert code == 8
    assert f"belongs to node {OTHER}" in line, "stopping the other node would repair nothing"
    wait_until(lambda: vault.probe(OTHER, "/readyz")[0] == 200, "the other serves as before")


def test_the_token_of_another_node_is_refused(down: DiskVault) -> None:
    vault = down
    node, other = vault.cluster.nodes[VICTIM], vault.cluster.nodes[OTHER]
    config, environment = node.config.read_text(), dict(node.environment)
    try:
        # The token directory of another node has no token with the right label.
        node.environment["SOFTHSM2_CONF"] = other.environment["SOFTHSM2_CONF"]
        code, line = vault.refused(VICTIM)
        assert code == 2
        assert "seat-5" in line
        # If label and PIN are changed too, the keys are those of another seat.
        changed = config.replace("seat-5", "seat-4")
        changed = changed.replace(str(node.folder / "pin"), str(other.folder / "pin"))
        node.config.write_text(changed)
        code, line = vault.refused(VICTIM)
        assert code == 2
        assert "quorumvault-local provision" in line
        sys.stdout.write(f"{line}\n")
    finally:
        node.config.write_text(config)
        node.environment.clear()
        node.environment.update(environment)


@needs_mount
def test_a_directory_on_a_read_only_mount_is_refused(down: DiskVault) -> None:
    directory = str(down.data_dir(VICTIM))
    mount("-o", "remount,ro", directory)
    try:
        code, line = down.refused(VICTIM)
    finally:
        mount("-o", "remount,rw", directory)
    assert code == 2
    assert f"the disk of {directory} is mounted read-only" in line
    assert line.endswith("remount it")


@needs_mount
def test_a_missing_mount_is_not_taken_for_a_first_start(down: DiskVault) -> None:
    """The mount point is then an empty directory."""
    directory = down.data_dir(VICTIM)
    elsewhere = directory.parent / "elsewhere"
    elsewhere.mkdir()
    mount("--bind", str(directory), str(elsewhere))
    unmount(directory)
    try:
        code, line = down.refused(VICTIM)
    finally:
        replace(directory, None)
        mount("--bind", str(elsewhere), str(directory))
        unmount(elsewhere)
        elsewhere.rmdir()
    assert code == 8
    assert "mount its disk if that is missing" in line
    assert os.path.ismount(directory)
