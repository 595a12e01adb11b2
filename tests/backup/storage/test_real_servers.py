"""Backups on servers that people run, directly and behind a slow link that stalls and breaks."""

from __future__ import annotations

import contextlib
import functools
import io
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from uuid import uuid4

import pytest

from quorumvault.backup import Backup
from quorumvault.backup.errors import Damaged, NotThere, StorageUnreachable
from quorumvault.backup.series import DAY_S
from quorumvault.storage import calls
from tests.support.backup.real_servers import SERVERS, running
from tests.support.backup.slow_link import Link
from tests.support.backup.storage_servers import QUICK
from tests.support.backup.stored_backup import on_disk

pytestmark = pytest.mark.slow

ONE_OF_EACH_PROTOCOL = {"apache", "openssh", "rclone_s3"}
KEY = f"qv2-{bytes(16).hex()}"
CHUNK = f"{KEY}/chunks/ab/abcdef"


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(name, marks=() if name in ONE_OF_EACH_PROTOCOL else pytest.mark.search)
        for name in SERVERS
    ],
)
def server(request):
    with running(request.param) as server:
        yield server


@pytest.fixture
def link(server):
    with Link(server.port) as link:
        yield link


@pytest.fixture
def path():
    return f"{uuid4().hex}/My phone"


@pytest.fixture
def device(server, path, workdir):
    """Returns a function that makes a device, with a folder of its name to back up."""
    with contextlib.ExitStack() as stack:

        def make(name, port=0):
            (workdir / name).mkdir()
            url, options = server.location(path, port)
            profile = workdir / f"profile of {name}"
            backup = Backup(url, profile, storage_options=options, device_name=name)
            return stack.enter_context(backup)

        yield make


@pytest.mark.parametrize("way", [pytest.param("direct", marks=pytest.mark.search), "bad link"])
def test_two_devices_back_up_restore_after_damage_and_remove_what_expired(
    server, link, path, device, workdir, monkeypatch, way
):
    monkeypatch.setattr(calls, "RetryPolicy", functools.partial(calls.RetryPolicy, pause_s=0.01))
    port = link.port if way == "bad link" else 0
    for direction in (link.up, link.down):
        direction.bytes_per_s = 8 << 20
        direction.after(200_000, link.stall)
        direction.after(500_000, link.cut)
        direction.after(2_000_000, link.cut)
    phone, tablet = device("phone", port), device("tablet", port)

    def chunks():
        with server.storage(path) as storage:
            return {each.name: each.size for each in storage.list("") if "/chunks/" in each.name}

    digits = phone.make_digits()
    phone.enable_with_digits(digits)
    (workdir / "phone/old.jpg").write_bytes(os.urandom(900_000))
    (workdir / "phone/notes.txt").write_text("milk")
    phone.create([workdir / "phone"], keep_days=1)
    first = chunks()
    (workdir / "phone/old.jpg").unlink()
    (workdir / "phone/new.jpg").write_bytes(os.urandom(700_000))
    assert phone.create([workdir / "phone"]).generation == 2
    second = chunks()

    tablet.recover_with_digits(digits)
    (workdir / "tablet/book.pdf").write_bytes(os.urandom(600_000))
    tablet.create([workdir / "tablet"])
    assert [each.name for each in phone.devices()] == ["tablet", "phone"]

    old_photo = max(first, key=first.get)
    new_photo = max(second.keys() - first.keys(), key=second.get)
    with server.storage(path) as storage:
        storage.put(new_photo, storage.get(new_photo, 1 << 20)[:1000])
    with pytest.raises(Damaged) as damage:
        tablet.restore(workdir / "damaged", device="phone")
    assert damage.value.files == ("phone/new.jpg",)
    assert tablet.restore(workdir / "partial", device="phone", partial=True).partial
    intact = {name: each for name, each in on_disk(workdir / "phone").items() if "jpg" not in name}
    assert (len(intact), on_disk(workdir / "partial/phone")) == (1, intact)

    now = time.time
    for day in (0, 2, 4, 6):
        monkeypatch.setattr(time, "time", lambda day=day: now() + day * DAY_S)
        phone.create([workdir / "phone"])
    monkeypatch.setattr(time, "time", now)
    assert old_photo not in chunks()
    for name in ("phone", "tablet"):
        tablet.restore(workdir / f"new {name}", device=name)
        assert on_disk(workdir / f"new {name}" / name) == on_disk(workdir / name)
    assert not port or not (link.up.faults or link.down.faults)


def test_devices_and_their_threads_create_the_same_folders_at_once(server, path):
    names = [f"{KEY}/chunks/{folder:02}/{n}" for folder in range(10) for n in range(4)]
    together = threading.Barrier(4)
    with server.storage(path) as one, server.storage(path) as other:

        def put(name):
            together.wait(20)
            (one if name[-1] in "01" else other).put(name, b"1")

        with ThreadPoolExecutor(4) as threads:
            list(threads.map(put, names))
        assert sorted(each.name for each in one.list(f"{KEY}/")) == names


def test_objects_are_read_replaced_and_removed_with_their_folders(server, path):
    with server.storage(path) as mine, server.storage(path) as theirs:
        assert (mine.folders(), list(mine.list("")), mine.size(CHUNK)) == ([], [], None)
        for data in (b"first", b""):
            mine.put(CHUNK, data)
            assert (theirs.size(CHUNK), theirs.get(CHUNK, 9)) == (len(data), data)
        assert theirs.size(f"{KEY}/chunks") is None
        with server.storage(path.partition("/")[0]) as above:
            assert above.nearby() == mine.safe_url
        theirs.delete([CHUNK, f"{CHUNK}-missing"])
        theirs.remove_folder(KEY)
        assert server.protocol == "s3" or mine.folders() == []
        with pytest.raises(NotThere):
            mine.get(CHUNK, 9)
        mine.put(CHUNK, b"again")
        assert theirs.get(CHUNK, 9) == b"again"


@pytest.mark.gate
def test_an_object_above_32_mib_is_stored_and_streamed(server, path):
    data = os.urandom(33 << 20)
    with server.storage(path) as storage:
        storage.put_file(CHUNK, io.BytesIO(data), len(data))
        with storage.open(CHUNK) as stream:
            assert stream.read() == data


def test_a_request_times_out_only_when_no_bytes_move(server, path):
    """The four cases run side by side, because each takes longer than the time limit."""
    data = os.urandom(1_500_000)
    policy = replace(QUICK, call_s=2, bytes_per_s=1e9)
    with server.storage(path) as storage:
        storage.put(CHUNK, data)

    def transfer(way, *, silent):
        with Link(server.port) as link, server.storage(path, link.port, policy) as storage:
            assert storage.size(CHUNK) == len(data)
            direction = getattr(link, way)
            if silent:
                direction.after(200_000, link.fall_silent)
            else:
                direction.bytes_per_s = len(data) / (1.5 * policy.call_s)
            if way == "down":
                assert storage.get(CHUNK, len(data)) == data
            elif silent and server.protocol != "s3":  # the first upload may still be writing
                with pytest.raises(StorageUnreachable, match=r"no answer.*Try again"):
                    storage.put(uuid4().hex, data)
            else:
                storage.put(uuid4().hex, data)
            assert not direction.faults
            assert direction.sent < 1.2 * len(data)

    with ThreadPoolExecutor(4) as threads:
        cases = [
            threads.submit(transfer, way, silent=silent)
            for way in ("up", "down")
            for silent in (False, True)
        ]
    for case in cases:
        case.result()


@pytest.mark.search
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("server", sorted(ONE_OF_EACH_PROTOCOL), indirect=True)
def test_20_mb_are_sent_once_through_an_uplink_of_64_kib_per_second(link, device, workdir):
    link.up.bytes_per_s = 64 << 10
    phone = device("phone", link.port)
    phone.enable_with_digits(phone.make_digits())
    size = (workdir / "phone/video.mp4").write_bytes(os.urandom(20_000_000))
    phone.create([workdir / "phone"])
    print(f"sent {link.up.sent:,} bytes, {link.up.sent / size:.3f} times the file's size")  # noqa: T201
    assert link.up.sent <= 1.2 * size
    assert phone.verify().bytes == size
