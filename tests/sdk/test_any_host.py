"""A call works or ends in time, and leaves its host as it found it, at any moment of a process.

These hosts need no further package. `tests/system/test_python_hosts.py` has the real ones.
"""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import threading
from unittest import mock

import aiohttp
import psutil
import pytest

from quorumvault import AsyncVault, Vault, _cores, errors
from quorumvault._io import background, caller, threads
from quorumvault.backup import AsyncBackup, BackupError
from tests.support.backup.storage_servers import empty_bucket, make_bucket, served_s3
from tests.support.sdk.host_programs import ASYNC_TOKENS
from tests.support.sdk.served_vault import KEY, open_vault, set_patience
from tests.support.waiting import wait_until

OPEN = """
import asyncio, atexit, os, signal, sys, threading, time
from pathlib import Path

def open_vault(**more):
    from quorumvault import Vault
    usual = {"state_file": "state", "timeout_s": 20, "hazmat_identity_ksf": True}
    return Vault.from_connection("connection.json", "ann", **usual | more)

def use(vault):
    print(vault.register("right").backup_key == vault.recover("right"))

def back_up():
    from quorumvault.backup import Backup
    with Backup("copies", "profile") as backup:
        backup.enable_with_digits(backup.make_digits())
        print(backup.create(["connection.json"]).files)
"""
PROGRAMS = {
    "close in __del__ at the exit": (
        """
from quorumvault.backup import Backup
class App:
    vault, backup = open_vault(), Backup("copies", "profile")
    def __del__(self):
        for call in (self.vault.status, self.backup.list):
            try:
                call()
            except Exception as error:
                print(type(error).__name__, "shutting down" in str(error))
        self.vault.close()
        self.backup.close()
app = App()
use(app.vault)
""",
        "True VaultError True BackupError True",
    ),
    "an open generator at the exit": (
        """
def provide():
    with open_vault() as vault:
        yield vault
provider = provide()
use(next(provider))
""",
        "True",
    ),
    "calls after the main thread has ended": (
        """
def work():
    threading.main_thread().join()
    use(open_vault())
    back_up()
threading.Thread(target=work).start()
""",
        "True 1",
    ),
    "calls in atexit": (
        """
atexit.register(lambda: (use(vault), vault.close(), back_up()))
vault = open_vault()
vault.status()
""",
        "True 1",
    ),
    "sys.exit in token functions": (
        """
async def leave():
    sys.exit("async")
for token in (lambda: sys.exit("plain"), leave):
    try:
        open_vault(token=token).status()
    except SystemExit as error:
        print(error)
use(open_vault())
""",
        "plain async True",
    ),
    "a loop policy of the app": (
        """
class Policy(asyncio.DefaultEventLoopPolicy):
    new_event_loop = None
asyncio.set_event_loop_policy(Policy())
use(open_vault())
""",
        "True",
    ),
    "async token functions under a policy that watches no commands": (
        "asyncio.DefaultEventLoopPolicy.get_child_watcher = None" + ASYNC_TOKENS,
        "",
    ),
    "async token functions under gevent": (
        "from gevent import monkey; monkey.patch_all()" + ASYNC_TOKENS,
        "",
    ),
    "Ctrl-C while the state is locked": (
        """
def token():
    os.kill(os.getpid(), signal.SIGINT)
    threading.Event().wait()
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    open_vault(token=token).recover("right")
except KeyboardInterrupt:
    use(open_vault())
""",
        "True",
    ),
    "the exit during Argon2id": (
        """
from quorumvault._io import runner
finish, running = runner.core_stretch, threading.Event()
def announce(*arguments, **options):
    running.set()
    finish(*arguments, **options)
    threading.Event().wait()
class Slow:
    def __del__(self, sleep=time.sleep):
        sleep(1.5)
runner.core_stretch, slow = announce, Slow()
vault = open_vault(hazmat_identity_ksf=False)
threading.Thread(target=vault.register, args=["right"], daemon=True).start()
print(running.wait())
""",
        "True",
    ),
    "gevent": (
        """
from gevent import monkey; monkey.patch_all()
import gevent
hub, hubs, loops = gevent.get_hub(), set(), set()
def token():
    hubs.add(gevent.get_hub())
    gevent.sleep(0.01)
    return "t"
def watch():
    while True:
        loops.add(asyncio._get_running_loop())
        gevent.sleep(0.001)
gevent.spawn(watch)
vault = open_vault(token=token)
use(vault)
others = [vault.for_account(token=token, state_file=f"state-{n}") for n in range(8)]
calls = gevent.joinall([gevent.spawn(each.status) for each in others], raise_error=True)
back_up()
print(len(calls), hubs == {hub}, loops | {asyncio._get_running_loop()})
""",
        "True 1 8 True {None}",
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("host", PROGRAMS)
def test_a_program_gets_its_results_and_ends(served, host):
    program, expected = PROGRAMS[host]
    done = subprocess.run(
        [sys.executable, "-c", OPEN + program],
        cwd=served.connection_file().parent,
        capture_output=True,
        text=True,
        timeout=90,
        check=False,
    )
    assert (done.stdout.split(), done.stderr, done.returncode) == (expected.split(), "", 0)


TO_S3 = """
from gevent import monkey; monkey.patch_all()
import asyncio, atexit, gevent, sys
from quorumvault.backup import Backup

class Policy(asyncio.DefaultEventLoopPolicy):
    new_event_loop = None
asyncio.set_event_loop_policy(Policy())

loops = set()
def watch():
    while True:
        loops.add(asyncio._get_running_loop())
        gevent.sleep(0.001)
gevent.spawn(watch)

options = {"endpoint_url": sys.argv[1], "key": "k", "secret": "s"}
backup = Backup("s3://hosts/ann", "profile", storage_options=options)
backup.enable_with_digits(backup.make_digits())
print(backup.create(["chat"]).files, loops)
backup.close()
atexit.register(lambda: (print(len(backup.list())), backup.close()))
"""


@pytest.mark.gate
def test_a_backup_to_s3_needs_nothing_of_the_apps_asyncio_and_leaves_it_alone(tmp_path):
    (tmp_path / "chat").write_text("Dear Bob")
    with served_s3() as address:
        make_bucket(address, "hosts")
        command = [sys.executable, "-c", TO_S3, address]
        done = subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False
        )
        empty_bucket("hosts")
    assert (done.stdout, done.stderr, done.returncode) == ("1 {None}\n1\n", "", 0)


class Store:
    def __init__(self) -> None:
        self.value, self.threads = None, set()

    def acquire(self):
        self.threads.add(threading.current_thread())
        return True

    release = acquire

    def load(self):
        return self.acquire() and self.value

    def save(self, state):
        self.value = self.acquire() and state


def test_a_store_has_one_thread_for_a_call_which_then_ends(served):
    store = Store()
    with open_vault(served, state_file=store) as vault:
        vault.register("right")
    (thread,) = store.threads
    wait_until(lambda: not thread.is_alive())


def test_a_waiting_thread_takes_no_file_descriptor():
    async def descriptors():
        return psutil.Process().num_fds()

    background.run(descriptors(), 60)  # starts the loop
    before = psutil.Process().num_fds()
    assert background.run(descriptors(), 60) <= before


def test_the_apps_log_handlers_run_in_the_callers_thread(served, caplog, monkeypatch):
    seen = set()
    caplog.set_level(logging.INFO, "quorumvault")
    monkeypatch.setattr(caplog.handler, "emit", lambda _: seen.add(threading.current_thread()))
    monkeypatch.setattr(caplog.handler, "filters", [logging.Filter("quorumvault")])
    with open_vault(served) as vault:
        vault.status()
    assert seen == {threading.current_thread()}


def test_an_async_token_function_that_blocks_the_loop_does_not_hang_its_call(served, monkeypatch):
    monkeypatch.setattr(caller, "CHECK_S", 0.02)
    go_on = threading.Event()

    async def token():
        go_on.wait()
        return "t"

    with open_vault(served, token=token, timeout_s=60) as vault:
        try:
            with pytest.raises(errors.Unavailable, match="must not block"):
                background.run(vault._vault.status(), 0.01)
        finally:
            go_on.set()
        assert vault.status().state == "none"


def test_an_async_token_function_may_close_a_vault_but_not_call_it(served):
    other = open_vault(served)

    async def token():
        other.close()  # as the garbage collector may
        other.status()

    with open_vault(served, token=token) as vault, pytest.raises(errors.VaultError, match="plain"):
        vault.status()


def test_a_token_function_that_runs_out_of_tokens_ends_its_call(served):
    with (
        open_vault(served, token=iter(()).__next__) as vault,
        pytest.raises(RuntimeError, match="StopIteration"),
    ):
        vault.status()


@pytest.mark.parametrize("needs_thread", ["token", "state_file"])
def test_a_process_without_more_threads_is_told_so_before_a_guess(
    served, monkeypatch, needs_thread
):
    def refuse(_):
        raise RuntimeError("can't start new thread")

    options = {"token": lambda: "t", "state_file": served.folder / "state"}
    with open_vault(served, **{needs_thread: options[needs_thread]}) as vault:
        vault.register("right", KEY)
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            with pytest.raises(errors.VaultError, match="got no thread"):
                vault.recover("right")
        assert not served.vault.evaluated
        assert vault.recover("right") == KEY


def test_the_async_classes_name_a_missing_asyncio(served, tmp_path):
    with pytest.raises(errors.VaultError, match="needs asyncio"):
        open_vault(served, kind=AsyncVault).status().send(None)
    with pytest.raises(BackupError, match="needs asyncio"):
        AsyncBackup(tmp_path / "copies", tmp_path / "profile").status().send(None)


def test_a_library_that_mocks_aiohttp_is_named(served, monkeypatch):
    async def answer(*_, **__):
        return mock.MagicMock(**{"__aenter__.return_value": mock.MagicMock()})

    monkeypatch.setattr(aiohttp.ClientSession, "_request", answer)
    with open_vault(served) as vault, pytest.raises(errors.VaultError, match="mocks or records"):
        vault.status()


def test_tracing_sees_the_requests_and_no_failure_of_a_call_that_works(served, monkeypatch):
    set_patience(monkeypatch, 60)
    trace, init, failed, ended = aiohttp.TraceConfig(), aiohttp.ClientSession.__init__, [], []

    async def note(_session, _context, event):
        (failed if hasattr(event, "exception") else ended).append(event)

    def instrumented(session, *, trace_configs=(), **options):  # as OpenTelemetry and Sentry do
        init(session, trace_configs=[*trace_configs, trace], **options)

    trace.on_request_end.append(note)
    trace.on_request_exception.append(note)
    monkeypatch.setattr(aiohttp.ClientSession, "__init__", instrumented)
    for call in ("register", "recover"):
        with Vault.from_connection(
            served.connection_file(), "ann", state_file=None, hazmat_identity_ksf=True
        ) as vault:
            getattr(vault, call)("right")
    assert (failed, len(ended)) == ([], len(served.vault.calls))


async def test_no_more_argon2id_runs_at_once_than_there_are_usable_cores(monkeypatch):
    monkeypatch.setattr(threads, "usable_cores", lambda: 3)
    computations = threads._Computations()
    monkeypatch.setattr(threads, "_computations", lambda _: computations)
    together, seen = threading.Barrier(3, timeout=60), set()

    def work():
        seen.add(threading.get_native_id())
        together.wait()

    gate = threading.Event()
    running = [threads.compute(lambda: gate.wait() and work()) for _ in range(12)]
    gate.set()
    await asyncio.gather(*running)
    assert len(seen) == 3


def test_a_sandbox_that_withholds_the_affinity_stops_no_call(monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", mock.Mock(side_effect=PermissionError))
    assert _cores.usable_cores() >= 1


@pytest.mark.parametrize(
    ("groups", "files", "cores"),
    [
        ("0::/", {}, 16),
        ("0::/", {"cpu.max": "max 100000"}, 16),
        ("0::/", {"cpu.max": "150000 100000"}, 2),
        ("0::/", {"cpu.max": "6400000 100000"}, 16),
        ("0::/a/b", {"a/cpu.max": "10000 100000", "a/b/cpu.max": "400000 100000"}, 1),
        (
            "3:cpu,cpuacct:/docker/1",
            {"cpu/cpu.cfs_quota_us": "300", "cpu/cpu.cfs_period_us": "100"},
            3,
        ),
        ("3:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100"}, 16),
    ],
)
def test_usable_cores_follow_the_affinity_and_the_quota(
    tmp_path, monkeypatch, groups, files, cores
):
    for name, text in (files | {"own": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    monkeypatch.setattr(os, "cpu_count", lambda: 64)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(16)))
    monkeypatch.setattr(_cores, "OWN_GROUPS", tmp_path / "own")
    monkeypatch.setattr(_cores, "GROUPS", tmp_path)
    assert _cores.usable_cores() == cores
