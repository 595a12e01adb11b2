"""Several chunks are in transfer at once, so a transfer must not hold copies of its chunk."""

from __future__ import annotations

import os
import tracemalloc

import pytest

from tests.support.backup.real_servers import running

pytestmark = pytest.mark.slow

SIZE = (4 << 20) + 100


def peak_bytes(call):
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.fixture(scope="module", params=["openssh", "rclone_webdav", "rclone_s3"])
def storage(request):
    with running(request.param) as server, server.storage("memory") as storage:
        storage.put("chunks/first", b"It loads the packages, and connects.")
        yield storage


def test_an_upload_does_not_copy_its_data(storage):
    data = memoryview(bytearray(os.urandom(SIZE)))
    assert peak_bytes(lambda: storage.put("chunks/up", data)) < SIZE / 4
    assert storage.get("chunks/up", SIZE) == data


def test_a_download_holds_its_data_once(storage):
    storage.put("chunks/down", bytes(SIZE))
    assert peak_bytes(lambda: storage.get("chunks/down", SIZE)) < SIZE * 1.5
