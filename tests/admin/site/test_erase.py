"""`site erase` succeeds only if the node's keys and data are gone, wherever they were."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from quorumvault_admin.errors import IncompleteError
from quorumvault_admin.site import backup_copy
from quorumvault_admin.site.erase import erase
from tests.support.abilities import mount
from tests.support.deploy.site_folders import (
    compose_host,
    debian_host,
    file_of,
    files,
    replace_node,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True),
]
SECRET = b"a sealed registration"


@pytest.fixture
def home(machine):
    """The folder of a stopped node."""
    machine.apply(file_of(1))
    machine.running, folder = None, machine.host.node_layout().home
    (folder / "data/store/data.mdb").write_bytes(SECRET)
    Path("disk").mkdir()
    return folder


def move_to_another_disk(path, link=os.symlink):
    link(path.rename("disk/moved").absolute(), path)


def is_erased(machine, *, old=False):
    return erase(machine.host, old=old, approve=print) and SECRET not in files().values()


@pytest.mark.parametrize(
    ("name", "link"),
    [
        ("data", os.symlink),
        ("data/store", os.symlink),
        ("data/store/data.mdb", os.symlink),
        ("data/store/data.mdb", os.link),
    ],
)
def test_data_behind_a_link_is_named_until_it_is_gone(machine, home, name, link):
    move_to_another_disk(home / name, link)
    for _ in range(2):
        with pytest.raises(IncompleteError, match=f"{home / name} .* link"):
            is_erased(machine)
    assert list(files(Path("disk")).values()) == [SECRET]
    assert not list(home.rglob("key.pem"))
    shutil.rmtree("disk")
    (home / name).unlink()
    assert is_erased(machine)


def test_links_that_hide_nothing_do_not_matter(machine, home):
    move_to_another_disk(machine.host.node_layout().ca)
    Path("empty").mkdir()
    (home / "data/snapshots").symlink_to(Path("empty").absolute())
    (home / "data/soft").symlink_to("store")
    (home / "data/hard").hardlink_to(home / "data/store/data.mdb")
    assert is_erased(machine)


def test_the_copies_of_interrupted_commands_are_erased(machine, home):
    (home / backup_copy.NAME).mkdir()
    for name in (f"{backup_copy.NAME}/shard-000", ".seat.package.new"):
        (home / name).write_bytes(SECRET)
    assert is_erased(machine)


def test_an_old_nodes_disk_is_named_unless_the_new_node_uses_it(machine, home):
    move_to_another_disk(home / "data")
    replace_node(1)
    machine.apply(file_of(1, 2))
    with pytest.raises(IncompleteError, match="disk/moved"):
        is_erased(machine, old=True)
    shutil.rmtree("disk/moved")
    move_to_another_disk(home / "data")
    assert is_erased(machine, old=True)
    assert (home / "data/store/data.mdb").exists()


def test_nothing_is_deleted_through_a_link_in_place_of_the_old_folder(machine, home):
    (other := Path("disk/other")).write_text("another program's file")
    machine.host.node_layout().old.symlink_to(other.parent.absolute())
    with pytest.raises(IncompleteError, match="old is a link"):
        is_erased(machine)
    assert (other.exists(), (home / "data").exists()) == (True, False)


def test_data_without_an_installation_is_named(machine, home):
    machine.host.record.unlink()
    (home / "cluster.json").unlink()
    with pytest.raises(IncompleteError, match="unknown node"):
        is_erased(machine)


def test_a_data_directory_in_another_place_is_named(machine, home):
    settings, other = machine.host.node_layout().settings, (home / "data").rename("disk/data")
    lines = [each for each in settings.read_text().splitlines() if "data_dir" not in each]
    settings.write_text("\n".join([f'data_dir = "{other.absolute()}"', *lines]))
    with pytest.raises(IncompleteError, match="disk/data has a node's data"):
        is_erased(machine)
    other.rename("disk/away")
    assert erase(machine.host, old=False, approve=print)
    Path("disk/away").rename(other)  # Now the machine has no installation.
    with pytest.raises(IncompleteError, match="disk/data has files of an unknown node"):
        is_erased(machine)
    shutil.rmtree(other)
    assert not erase(machine.host, old=False, approve=print)


def test_a_mounted_disk_is_emptied_and_a_read_only_one_is_named(machine, home):
    store = home / "data/store"
    mount("--bind", "-o", "ro", store, store)
    try:
        with pytest.raises(IncompleteError, match=r"data\.mdb cannot be deleted"):
            is_erased(machine)
        mount("-o", "remount,bind,rw", store)
        assert is_erased(machine)
    finally:
        subprocess.run(["/bin/umount", store], check=True)
