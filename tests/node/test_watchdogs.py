"""Each watchdog notices a device that hangs, and none blames it for a stop of its own process."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from cluster.ports import Batch
from cluster.storage.disk_thread import DiskThread
from cluster.storage.store import LmdbStore
from tests.support import forked
from tests.support.node import watchdogs

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("fault", ["paused", "hangs"])
def test_a_watchdog_complains_only_about_a_device_that_hangs(fault, tmp_path_factory):
    """The cases run side by side, because each spends seconds waiting."""

    def complaint(watchdog, folder):
        ended = forked.run([watchdog.__name__, fault, str(folder)], module=watchdogs.__name__)
        assert "Traceback" not in ended.stderr
        return ended.stdout

    cases = watchdogs.COMPLAINTS
    folders = [tmp_path_factory.mktemp("watchdog") for _ in cases]
    with ThreadPoolExecutor(len(cases)) as threads:
        said = dict(zip(cases, threads.map(complaint, cases, folders), strict=True))
    wrong = {
        watchdog.__name__: text
        for watchdog, text in said.items()
        if (cases[watchdog] not in text if fault == "hangs" else text)
    }
    assert wrong == {}


@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_batch_that_meets_a_stop_is_no_measure_of_the_disk(
    is_stopped, tmp_path, monkeypatch
):
    if is_stopped:  # Then any commit is a gap that is too long to count.
        monkeypatch.setattr("cluster.storage.disk_thread.DISK_WATCHDOG_S", 1e-9)
    loop, done, measured = asyncio.get_running_loop(), asyncio.Event(), []
    with closing(LmdbStore.open(tmp_path / "store", bytes(32), map_bytes=1 << 24)) as store:
        disk = DiskThread(store, loop, lambda call: call(), lambda *each: measured.append(each))
        disk.submit(Batch(), done.set)
        await done.wait()
        disk.stop()
    assert bool(measured) != is_stopped
