"""Runs one watchdog against a device, and prints its complaint: `watchdogs NAME hangs|paused DIR`.

The device either never answers, or answers soon after this whole process was stopped for longer
than the watchdog's limit.
"""

import asyncio
import os
import subprocess
import sys
import threading
from contextlib import AsyncExitStack
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

from cluster import duties, fatal
from cluster.ports import Batch
from hsm import pkcs11_thread
from hsm.calls import Calls
from hsm.return_codes import BUSY, OK
from node.audit.recorder import Recorder
from node.delivery import sinks
from node.node import Node
from node.reload import Reloader
from node.status.overview import Overview
from node.vault_backup.reader import ShardReader
from node.workers.processes import Children
from quorumvault_admin.doctor import hsm as doctor
from tests.support.cluster.runtime_vault import Vault
from tests.support.waiting import until, wait_until

LIMIT_S = 4.0
LIMITS = (
    "cluster.duties.TURN_S",
    "cluster.host.runtime.DISK_WATCHDOG_S",
    "cluster.storage.disk_thread.DISK_WATCHDOG_S",
    "hsm.calls.STUCK_S",
    "hsm.pkcs11_thread.HUNG_S",
    "node.audit.recorder.WRITE_S",
    "node.delivery.sinks.SEND_S",
    "node.node.STOP_S",
    "node.reload.READ_S",
    "node.status.overview.HUNG_S",
    "node.vault_backup.reader.DURABLE_S",
    "node.workers.processes.EXIT_S",
    "quorumvault_admin.doctor.hsm.TIMEOUT_S",
)


def in_thread(device):
    thread = threading.Thread(target=device, daemon=True)
    thread.start()
    return thread


async def disk(device):
    node = Vault(Path.cwd()).nodes[1]
    await node.start()
    thread, submit, done = node.runtime._disk, node.store.submit, []
    await until(lambda: not thread.busy_s())
    node.store.submit = lambda *batch: in_thread(lambda: (device(), submit(*batch)))
    thread.submit(Batch(), lambda: done.append(1))
    await until(lambda: done or node.fatal)
    return "".join(node.fatal)


async def hsm_in_a_node(device):
    thread, done = pkcs11_thread.Pkcs11Thread("test"), []
    thread.post(lambda: (device(), done.append(1)))
    wait_until(lambda: done or thread.stuck_s >= LIMIT_S)
    return "" if done else "stuck"


async def hsm_in_a_command(device):
    thread = pkcs11_thread.Pkcs11Thread("test")
    thread.call(lambda: thread.watch("C_Sign", device))


async def busy_hsm(device):
    thread, busy = pkcs11_thread.Pkcs11Thread("test"), in_thread(device)
    module = SimpleNamespace(thread=thread, run=lambda *_: min(BUSY) if busy.is_alive() else OK)
    Calls(module, 1, "").random(1)


async def duty(device):
    said = []
    with patch("cluster.duties.CHECK_S", 0.1):
        supervisor = duties.Supervisor(lambda text, _: said.append(text))
        supervisor.start(duties.Duty("test", asyncio.Event().wait, limit_s=LIMIT_S))
        work = in_thread(device)
        await until(lambda: said or not work.is_alive())
    return "".join(said)


async def worker(device):
    work = None

    async def call(_index, _method):
        await until(lambda: work is None or not work.is_alive())

    overview = Overview(SimpleNamespace(count=2, call=call), None, tuple)
    with patch("node.workers.poll.Poll.latest"), patch.object(Overview, "_merge"):  # no reports
        await overview.start(AsyncExitStack())
    work = in_thread(device)
    while work.is_alive():
        await overview.watch()
        await asyncio.to_thread(work.join, 0.1)


async def end_of_a_worker(device):
    children = Children()
    children.fork(1, lambda *_: device())
    return children.close()


async def shutdown(device):
    draining = threading.Event()
    draining.set()
    node = SimpleNamespace(_opened=SimpleNamespace(config=SimpleNamespace(drain_s=0)))
    node._draining = draining
    with patch("node.node.HANDOVER_S", 0):
        in_thread(lambda: Node._limit_shutdown(node))
        device()


async def audit_trail(device):
    recorder = SimpleNamespace(
        _write=lambda _: asyncio.to_thread(device),
        _set_failure=id,
        _busy=asyncio.Event(),
        record_later=id,
    )
    await Recorder.record(recorder, "ada", {})


async def reload(device):
    await Reloader._read(SimpleNamespace(_threads=None, _path="node.toml"), device)


async def log_sink(device):
    await sinks._wait_for(sinks.start_threads("sink").submit(device))


async def backup(device):
    status, work = SimpleNamespace(groups=[SimpleNamespace(shard=0, applied=1)]), in_thread(device)
    reader = SimpleNamespace(host=SimpleNamespace(status=lambda: status), store=None)

    def row(*_):
        return SimpleNamespace(applied=int(not work.is_alive()))

    with patch("node.vault_backup.reader.group_row", row):
        return "" if await ShardReader.durable(reader) else "not durable"


async def doctors_hsm(device):
    config = SimpleNamespace(hsm=SimpleNamespace(module="the module"))
    cluster = SimpleNamespace(check_values={}, nodes=range(5), threshold=3, shards=1)
    with (
        patch.object(doctor, "hsm_settings"),
        patch.object(doctor, "Seat"),
        patch.object(doctor, "_round_trip", lambda *_: (device(), doctor.HsmFacts(""))[1]),
    ):
        return doctor.round_trip(config, cluster, SimpleNamespace(seat=1), is_running=True).error


COMPLAINTS = {
    disk: "the disk did not finish a batch",
    hsm_in_a_node: "stuck",
    hsm_in_a_command: "C_Sign has not returned",
    busy_hsm: "the device is busy or faulty",
    duty: "the duty test hangs",
    worker: "worker 1 has not answered",
    end_of_a_worker: "hangs and is killed",
    shutdown: "the node did not stop",
    audit_trail: "check the disk",
    reload: "check the disk",
    log_sink: "TimeoutError",
    backup: "not durable",
    doctors_hsm: "did not answer",
}


def main(name, fault, folder):
    os.chdir(folder)
    for limit in LIMITS:
        patch(limit, LIMIT_S).start()
    # The device answers only after the watchdog has had its first look at the clock.
    pid = os.getpid()
    stop = f"sleep 0.2; kill -STOP {pid}; sleep {LIMIT_S}; kill -CONT {pid}; sleep 0.3"

    def device():
        if fault == "hangs":
            threading.Event().wait()
        subprocess.run(["/bin/sh", "-c", stop], check=True)

    async def run():
        try:
            complaint = await globals()[name](device)
        except Exception as error:  # noqa: BLE001 - it is the complaint
            complaint = repr(error)
        say(complaint or "")
        os._exit(0)  # A thread may hang for ever.

    def say(complaint):
        os.write(1, complaint.encode())

    fatal.report_with(say)
    asyncio.run(run())


if __name__ == "__main__":
    main(*sys.argv[1:])
