"""SFTP with a server that is far away, or that admits only a few connections."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import paramiko
import pytest

from quorumvault.backup.errors import StorageDenied, StorageError, StorageUnreachable
from quorumvault.storage import pool, sftp
from quorumvault.storage.client import Storage
from tests.support.backup import ssh_user
from tests.support.backup.real_servers import ACCOUNT, openssh, running
from tests.support.backup.slow_link import Link
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
NAMES = [f"chunks/{number:02x}/piece" for number in range(256)]
THREADS = 12


def fill(server, names):
    """A new folder of the server, in which each file contains its name."""
    folder = server.data / uuid4().hex
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    for path in (folder, *folder.rglob("*")):
        shutil.chown(path, ACCOUNT)
    return folder


def listed(storage):
    found = [*storage.list("chunks/")]
    assert all(each.size == len(each.name) for each in found)
    return sorted(each.name for each in found)


def test_256_folders_are_listed_in_a_few_round_trips_of_one_connection(sftp_server, monkeypatch):
    packets = []
    for method, mark in (("_send_packet", ">"), ("_read_packet", "<")):
        real = getattr(paramiko.SFTPClient, method)

        def recording(*arguments, real=real, mark=mark):
            packets.append(mark)
            return real(*arguments)

        monkeypatch.setattr(paramiko.SFTPClient, method, recording)
    folder = fill(sftp_server, NAMES)
    with Link(sftp_server.port) as link, sftp_server.storage(folder.name, link.port) as storage:
        assert listed(storage) == NAMES
    assert "".join(packets).count("><") <= 20
    assert link.dials == 1


def test_a_folder_that_takes_many_answers_is_listed_completely(sftp_server):
    names = sorted([*NAMES[:3], *(f"chunks/01/{number}" for number in range(450))])
    with sftp_server.storage(fill(sftp_server, names).name) as storage:
        assert listed(storage) == names


def test_a_late_answer_to_an_earlier_request_does_not_disturb_a_listing(sftp_server, monkeypatch):
    """When paramiko's file is garbage collected, it is closed without waiting for the answer."""
    folder, real = fill(sftp_server, NAMES[:3]), sftp._FileSystem.list_folders

    def list_folders(fs, paths):
        fs.ftp.open(str(folder / NAMES[0]))
        return real(fs, paths)

    monkeypatch.setattr(sftp._FileSystem, "list_folders", list_folders)
    with sftp_server.storage(folder.name) as storage:
        assert listed(storage) == NAMES[:3]


def test_a_server_that_is_written_in_go_is_listed_completely(sftp_server):
    with ssh_user.rclone_like(sftp_server) as rclone:
        url, options = rclone.location("")
        with Storage(url.replace(f"{rclone.data}/", "/phone"), options) as storage:
            for name in NAMES[:70]:
                storage.put(name, name.encode())
            assert listed(storage) == NAMES[:70]


def test_a_server_with_few_descriptors_is_listed_completely():
    def configure(server, free_port):
        return [
            "/bin/sh",
            "-c",
            'ulimit -n 40; exec "$@"',
            "sh",
            *openssh(server, free_port, "MaxStartups 5"),
        ]

    with (
        running("openssh", configure) as server,
        server.storage(fill(server, NAMES).name) as storage,
    ):
        assert listed(storage) == NAMES


def test_a_folder_that_is_refused_is_named_and_not_taken_for_empty(sftp_server):
    folder = fill(sftp_server, NAMES[:3])
    (folder / "chunks/01").chmod(0)
    with (
        sftp_server.storage(folder.name) as storage,
        pytest.raises(StorageDenied, match="chunks/01"),
    ):
        listed(storage)


def test_a_cut_during_a_listing_loses_no_name(sftp_server):
    folder = fill(sftp_server, NAMES)
    with Link(sftp_server.port) as link, sftp_server.storage(folder.name, link.port) as storage:
        link.down.after(50_000, link.cut)
        assert listed(storage) == NAMES
    assert link.dials == 2


@pytest.mark.parametrize("limit", [1, 3])
def test_the_open_connections_do_the_work_of_the_refused_ones(sftp_server, limit):
    with Link(sftp_server.port) as link, sftp_server.storage(uuid4().hex, link.port) as storage:
        link.max_dials, link.up.bytes_per_s = limit, 40_000
        with ThreadPoolExecutor(THREADS) as threads:
            [*threads.map(lambda name: storage.put(name, name.encode()), NAMES[:40])]
        assert listed(storage) == NAMES[:40]
    assert limit < link.dials <= THREADS + 1


def test_a_server_that_has_refused_connections_for_a_moment_gets_more_later(
    sftp_server, monkeypatch
):
    monkeypatch.setattr(pool, "FIRST_PAUSE_S", 0.2)
    with Link(sftp_server.port) as link, sftp_server.storage(uuid4().hex, link.port) as storage:
        link.max_dials, link.up.bytes_per_s = 1, 1000
        with ThreadPoolExecutor(3) as threads:
            uploads = [threads.submit(storage.put, name, bytes(200_000)) for name in NAMES[:3]]
            try:
                wait_until(lambda: link.dials > 3, "a refused connection is tried again", 20)
                link.max_dials, link.up.bytes_per_s = float("inf"), 10_000
                wait_until(lambda: len(link.sockets) > 2, "a second connection is open", 20)
            finally:
                link.up.bytes_per_s = 0
        for upload in uploads:
            upload.result()
        assert [storage.size(name) for name in NAMES[:3]] == [200_000] * 3


def test_a_refused_request_does_not_cost_the_only_connection(sftp_server):
    folder = fill(sftp_server, NAMES[:2])
    (folder / NAMES[0]).chmod(0)
    with Link(sftp_server.port) as link, sftp_server.storage(folder.name, link.port) as storage:
        link.max_dials = 1
        for name in (NAMES[0], "chunks"):  # "Permission denied" and "Failure"
            with pytest.raises(StorageError):
                storage.put(name, b"")
        assert storage.size(NAMES[1]) == len(NAMES[1])


def test_no_thread_keeps_waiting_when_the_last_connection_is_lost(sftp_server):
    with Link(sftp_server.port) as link, sftp_server.storage(uuid4().hex, link.port) as storage:
        link.max_dials, link.up.bytes_per_s = 1, 100_000
        link.up.after(100_000, link.cut)
        with ThreadPoolExecutor(3) as threads:
            uploads = [threads.submit(storage.put, name, bytes(200_000)) for name in NAMES[:3]]
        for upload in uploads:
            with pytest.raises(StorageUnreachable, match="limit on connections"):
                upload.result()
        link.max_dials = float("inf")
        assert storage.size("absent") is None
