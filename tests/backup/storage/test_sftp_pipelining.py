"""The pieces of an SFTP transfer do not each wait for the answer to the one before."""

import itertools
import os
from dataclasses import replace
from uuid import uuid4

import paramiko
import pytest
from paramiko import sftp

from quorumvault.storage.client import Storage
from quorumvault.storage.errors import StorageError, StorageUnreachable
from quorumvault.storage.time_limits import run_within
from tests.support.backup.real_servers import QUICK
from tests.support.backup.slow_link import Link

PIECE = paramiko.SFTPFile.MAX_REQUEST_SIZE


@pytest.fixture
def storage(sftp_server):
    with sftp_server.storage(uuid4().hex) as made:
        yield made


def change_requests(monkeypatch, change):
    """Let `change` replace the arguments of each request on its way to the server."""
    send = paramiko.SFTPClient._async_request

    def changed(client, file, command, *arguments):
        return send(client, file, command, *change(command, arguments))

    monkeypatch.setattr(paramiko.SFTPClient, "_async_request", changed)


def test_a_chunk_takes_few_round_trips_in_each_direction(storage, monkeypatch):
    data, steps, receive = os.urandom(4 << 20), [], paramiko.SFTPClient._read_packet
    storage.put("first", b"x")
    change_requests(monkeypatch, lambda _, arguments: steps.append("send") or arguments)
    monkeypatch.setattr(
        paramiko.SFTPClient, "_read_packet", lambda own: steps.append("wait") or receive(own)
    )
    storage.put("chunk", data)
    assert storage.get("chunk", len(data)) == data
    assert [*itertools.pairwise(steps)].count(("send", "wait")) <= 20


@pytest.mark.parametrize(("size", "pieces"), [(0, 0), (100, 1), (PIECE, 1), (40 * PIECE + 1, 41)])
def test_nothing_is_asked_for_beyond_the_end_of_an_object(storage, monkeypatch, size, pieces):
    storage.put("object", data := os.urandom(size))
    sent = []
    change_requests(monkeypatch, lambda command, arguments: sent.append(command) or arguments)
    assert storage.get("object", 16 << 20) == data
    assert sent.count(sftp.CMD_READ) == pieces


@pytest.mark.parametrize("limit", [2 * PIECE, 16 << 20])
def test_the_last_read_asks_for_a_whole_piece_too(storage, monkeypatch, limit):
    """A shorter read overtakes the others in rclone, which then downloads the object again."""
    storage.put("object", data := os.urandom(2 * PIECE + 100))
    sizes = []

    def note(command, arguments):
        if command == sftp.CMD_READ:
            sizes.append(arguments[2])
        return arguments

    change_requests(monkeypatch, note)
    assert storage._store.get("object", limit) == data[: limit + 1]
    assert sizes == [PIECE] * 3


@pytest.mark.parametrize("size", [0, 1, PIECE - 1, PIECE, PIECE + 1, 32 * PIECE, 33 * PIECE + 5])
@pytest.mark.parametrize("most", [PIECE, 10_000], ids=["whole pieces", "short answers"])
def test_an_object_comes_back_whole(storage, monkeypatch, size, most):
    def shorten(command, arguments):
        return (*arguments[:2], min(most, arguments[2])) if command == sftp.CMD_READ else arguments

    change_requests(monkeypatch, shorten)
    storage.put("object", data := os.urandom(size))
    assert storage.get("object", size) == storage.get("object", 4 << 20) == data


@pytest.mark.parametrize("refused", [0, 3, 4])
def test_an_object_with_a_refused_piece_never_has_its_full_size(storage, monkeypatch, refused):
    """Backups take an object of the right size for complete."""

    def spoil(command, arguments):
        is_refused = command == sftp.CMD_WRITE and arguments[1] == refused * PIECE
        return (b"none", *arguments[1:]) if is_refused else arguments

    change_requests(monkeypatch, spoil)
    with pytest.raises(StorageError):
        storage.put("object", os.urandom(5 * PIECE))
    assert storage.size("object") < 5 * PIECE


def test_a_server_that_cannot_seek_gets_the_pieces_one_by_one(storage, monkeypatch):
    """rclone without a cache refuses a write that overtakes another while its backend stalls."""
    in_flight, receive = [], paramiko.SFTPClient._read_packet

    def note(command, arguments):
        if command == sftp.CMD_WRITE:
            in_flight.append(command)
        return arguments

    def refuse_overtaking(client):
        kind, data = receive(client)
        has_overtaken = len(in_flight) > 1
        in_flight.clear()
        if not has_overtaken:
            return kind, data
        status = paramiko.Message().add_int(sftp.SFTP_FAILURE).add_string("Illegal seek")
        return kind, data[:4] + status.asbytes()

    change_requests(monkeypatch, note)
    monkeypatch.setattr(paramiko.SFTPClient, "_read_packet", refuse_overtaking)
    storage.put("object", data := os.urandom(5 * PIECE))
    assert storage.get("object", len(data)) == data


@pytest.mark.parametrize("refused", [0, 3])
def test_a_refused_read_is_not_taken_for_the_end_of_the_object(storage, monkeypatch, refused):
    def spoil(command, arguments):
        is_refused = command == sftp.CMD_READ and arguments[1] == refused * PIECE
        return (b"none", *arguments[1:]) if is_refused else arguments

    storage.put("object", os.urandom(5 * PIECE))
    change_requests(monkeypatch, spoil)
    with pytest.raises(StorageError):
        storage.get("object", 5 * PIECE)


@pytest.mark.parametrize("login", [{}, {"disabled_algorithms": {}}], ids=["ssh", "built-in"])
def test_an_upload_ends_when_the_network_falls_silent(sftp_server, login):
    """The pieces in flight are more than the socket's buffer holds."""
    with Link(sftp_server.port) as link:
        url, options = sftp_server.location(uuid4().hex, link.port)
        with Storage(url, options | login, retries=replace(QUICK, call_s=2)) as storage:
            link.up.after(50_000, link.fall_silent)
            with pytest.raises(StorageUnreachable, match="no answer in time"):
                run_within(20, lambda: storage.put("object", os.urandom(4 << 20)))


def test_a_status_of_success_is_not_taken_for_the_end_of_the_object(storage, monkeypatch):
    receive = paramiko.SFTPClient._read_packet

    def without_data(client):
        kind, data = receive(client)
        return (sftp.CMD_STATUS, data[:4] + bytes(12)) if kind == sftp.CMD_DATA else (kind, data)

    storage.put("object", b"content")
    monkeypatch.setattr(paramiko.SFTPClient, "_read_packet", without_data)
    with pytest.raises(StorageError):
        storage.get("object", 7)


@pytest.mark.parametrize("stated", [0, 50_000])
def test_a_wrong_size_of_an_open_file_does_not_cut_the_object(storage, monkeypatch, stated):
    storage.put("object", data := os.urandom(100_000))
    wrong = paramiko.SFTPAttributes()
    wrong.st_size = stated
    monkeypatch.setattr(paramiko.SFTPFile, "stat", lambda _: wrong)
    assert storage.get("object", len(data)) == data
