"""`Storage.map` sends independent requests at the same time, in real threads."""

from __future__ import annotations

import itertools
import math
import os
import signal
import subprocess
import sys
import threading
from uuid import uuid4

import pytest

from quorumvault.backup.archiver import upload
from quorumvault.backup.format.keys import Keys
from quorumvault.storage.errors import StorageDenied, StorageUnreachable
from quorumvault.storage.transfers import LIST_THREADS
from quorumvault.storage.webdav import WebDavStore
from tests.support.backup.calls import create, restore, summaries, verify
from tests.support.backup.slow_link import Link
from tools import ROOT

KEYS = Keys.of(bytes(range(32)))


@pytest.fixture
def storage(folder_storage):
    folder_storage.parallel_requests = 4
    return folder_storage


def test_requests_run_together_up_to_the_limit_and_keep_their_order(storage):
    four, threads = threading.Barrier(4, timeout=60), set()

    def request(number):
        if number:  # the first request of a storage goes alone
            threads.add(threading.current_thread())
            four.wait()
        return -number

    assert storage.map(request, range(13)) == [-number for number in range(13)]
    assert len(threads) == 4


def test_a_wrong_password_is_sent_only_once(storage):
    sent = []

    def request(number):
        sent.append(number)
        raise StorageDenied("wrong password")

    for _ in range(2):
        with pytest.raises(StorageDenied):
            storage.map(request, range(9))
    assert sent == [0, 0]


def test_no_request_begins_after_an_error(storage):
    four, sent = threading.Barrier(4, timeout=60), []

    def request(number):
        sent.append(number)
        if number:
            four.wait()
            raise StorageDenied(f"request {number}")

    with pytest.raises(StorageDenied, match="request 1"):
        storage.map(request, range(99))
    assert sorted(sent) == [0, 1, 2, 3, 4]


def test_ctrl_c_does_not_wait_for_a_stalled_request(storage):
    over, ended = threading.Event(), []

    def request(number):
        if number:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            over.wait(60)
            ended.append(number)

    with pytest.raises(KeyboardInterrupt):
        storage.map(request, range(2))
    assert not ended
    over.set()


INTERRUPTED_WAITING = """
import time
from quorumvault.storage.executor import ThreadExecutor
from tests.support.interrupts import interrupt_at_each_point

def wait_for_jobs():
    with ThreadExecutor(2) as threads:
        list(threads.map(time.sleep, [0.004] * 4))

print(max(interrupt_at_each_point(wait_for_jobs)))
"""


@pytest.mark.slow
def test_ctrl_c_at_any_point_of_a_wait_for_results_lets_the_threads_end():
    program = [sys.executable, "-c", INTERRUPTED_WAITING]
    ended = subprocess.run(program, cwd=ROOT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    assert int(ended.stdout) > 50


@pytest.mark.parametrize(("quick_s", "at_once"), [(math.inf, 8), (0, 4)], ids=["fast", "slow"])
def test_only_a_fast_link_gets_eight_large_uploads(
    storage, tmp_path, monkeypatch, quick_s, at_once
):
    storage.parallel_requests = 16
    monkeypatch.setattr("quorumvault.backup.catalog.default_threads", lambda _: 4)
    monkeypatch.setattr(upload, "QUICK_S", quick_s)
    put, numbers, running, counts = storage.put, itertools.count(), set(), []
    together = threading.Barrier(at_once, timeout=60)

    def meeting(name, data):
        if len(data) > 600_000 and next(numbers) >= 4:  # the first four try the link
            running.add(name)
            counts.append(len(running))
            together.wait()
            running.remove(name)
        put(name, data)

    monkeypatch.setattr(storage, "put", meeting)
    photos = [tmp_path / f"{number}.jpg" for number in range(12)]
    for photo in photos:
        photo.write_bytes(os.urandom(600_000))
    create(storage, KEYS, photos, profile=tmp_path / "profile")
    assert max(counts) == at_once


@pytest.mark.parametrize("limit", [1, 3])
def test_all_commands_work_with_a_server_that_limits_connections(sftp_server, tmp_path, limit):
    photo = tmp_path / "photo.jpg"
    with Link(sftp_server.port) as link, sftp_server.storage(uuid4().hex, link.port) as storage:
        link.max_dials = limit
        for _ in range(2):
            photo.write_bytes(os.urandom(600_000))
            create(storage, KEYS, [photo], profile=tmp_path / "profile")
        assert len(summaries(storage, KEYS)) == verify(storage, KEYS).generation == 2
        restore(storage, KEYS, tmp_path / "target")
    assert (tmp_path / "target/photo.jpg").read_bytes() == photo.read_bytes()


def test_the_folders_of_a_webdav_server_are_listed_together(webdav_storage, monkeypatch):
    names = [f"chunks/{number:02x}/chunk" for number in range(LIST_THREADS)]
    for name in names:
        webdav_storage.put(name, b"x")
    together, entries = threading.Barrier(LIST_THREADS, timeout=20), WebDavStore.entries

    def meeting(store, folder):
        if folder != "chunks":
            together.wait()
        return entries(store, folder)

    monkeypatch.setattr(WebDavStore, "entries", meeting)
    assert sorted(each.name for each in webdav_storage.list("chunks/")) == names


def test_a_refused_folder_does_not_hide_the_folders_before_it(webdav_storage, monkeypatch):
    names = [f"{KEYS.folder}/chunks/{number:02x}/chunk" for number in range(4)]
    for name in names:
        webdav_storage.put(name, b"x")
    webdav_storage.get(names[0], 1)
    entries = WebDavStore.entries

    def refusing(store, folder):
        if folder.endswith("/03"):
            raise StorageDenied("the server refused to list chunks/03")
        return sorted(entries(store, folder))

    monkeypatch.setattr(WebDavStore, "entries", refusing)
    listed = webdav_storage.list_readable(f"{KEYS.folder}/chunks/")
    assert [each.name for each in listed] == names[:3]


def test_an_outage_during_a_listing_costs_one_round_of_retries(webdav_storage, monkeypatch):
    for number in range(4):
        webdav_storage.put(f"chunks/{number:02x}/chunk", b"x")
    asked, entries = [], WebDavStore.entries

    def unreachable(store, folder):
        if folder == "chunks":
            return entries(store, folder)
        asked.append(folder)
        raise StorageUnreachable("the server does not answer")

    monkeypatch.setattr(WebDavStore, "entries", unreachable)
    with pytest.raises(StorageUnreachable):
        list(webdav_storage.list("chunks/"))
    assert len(asked) == len(set(asked))
