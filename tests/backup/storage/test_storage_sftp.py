"""SFTP: its package connects once, so a cut connection is replaced before the retry."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

import pytest

from quorumvault.backup.errors import StorageDenied, StorageUnreachable
from quorumvault.backup.storage import Storage
from quorumvault.backup.storage.urls import same_storage
from tests.support.backup.sftp_server import SftpServer, served_sftp

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

CHUNK, OTHER = "qv1-00ff/chunks/ab/abcdef", "qv1-00ff/chunks/ab/123456"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[SftpServer]:
    with served_sftp(tmp_path) as server:
        yield server


def test_objects_are_stored_listed_and_removed(server: SftpServer, tmp_path: Path) -> None:
    data = os.urandom(300_000)
    with server.storage("backups/phone") as storage:
        storage.put(CHUNK, data)
        storage.put(OTHER, b"")
        assert (tmp_path / "backups/phone" / CHUNK).read_bytes() == data
        assert storage.get(CHUNK, len(data)) == data
        assert {each.name: each.size for each in storage.list("")} == {CHUNK: 300_000, OTHER: 0}
        storage.delete([CHUNK, OTHER])
        storage.remove_folder("qv1-00ff")
        assert storage.folders() == []


def test_threads_do_not_wait_for_each_other_s_answers(server: SftpServer) -> None:
    every = [f"qv1-00ff/chunks/ab/{number}" for number in range(16)]
    with server.storage("phone") as storage, ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda name: storage.put(name, name.encode()), every))
        assert list(threads.map(lambda name: storage.get(name, 99).decode(), every)) == every


def test_after_a_cut_the_retry_has_a_new_connection(server: SftpServer) -> None:
    with server.storage("phone") as storage:
        for call in (
            lambda: storage.put(CHUNK, b"1"),
            lambda: storage.get(CHUNK, 1),
            lambda: storage.size(CHUNK),
            lambda: list(storage.list("")),
            lambda: storage.delete([CHUNK]),
        ):
            server.cut()
            call()
        assert server.connections == 6


def test_a_server_that_stays_away_is_reported(server: SftpServer) -> None:
    with server.storage("phone") as storage:
        storage.put(CHUNK, b"1")
        server.close()
        with pytest.raises(StorageUnreachable, match="Try again when it is reachable"):
            storage.get(CHUNK, 1)
    with pytest.raises(StorageUnreachable, match="Try again when it is reachable"):
        server.storage("phone")


def test_a_wrong_password_is_reported(server: SftpServer) -> None:
    url = f"sftp://anna:not-her-password@127.0.0.1:{server.port}/phone"
    with pytest.raises(StorageDenied, match="Check the credentials") as caught:
        Storage(url, {"look_for_keys": False, "allow_agent": False})
    assert "not-her-password" not in str(caught.value)


def test_naming_the_default_port_gives_the_same_storage() -> None:
    assert same_storage("sftp://host:22/phone", "sftp://host/phone")
    assert not same_storage("sftp://host:2222/phone", "sftp://host/phone")


def test_a_folder_of_the_owner_is_not_removed(server: SftpServer, tmp_path: Path) -> None:
    (hers := tmp_path / "phone/qv1-00ff/My notes").mkdir(parents=True)
    with server.storage("phone") as storage:
        storage.remove_folder("qv1-00ff")
    assert hers.exists()
