"""Fixtures for the tests of backups: a vault, servers, and three kinds of storage."""

from __future__ import annotations

import ctypes
import functools
import gc
import os
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import backup
from quorumvault.backup.key import strength, verifier
from quorumvault.backup.operations import disable
from quorumvault.storage.client import Storage
from tests.support.abilities import memory_folder
from tests.support.backup.backup_shell import Shell
from tests.support.backup.real_servers import Server, running
from tests.support.backup.storage_servers import (
    empty_bucket,
    make_bucket,
    s3_storage_at,
    served_s3,
    served_webdav,
    webdav_storage_at,
)
from tests.support.sdk.served_vault import Served, skip_argon2, skip_pauses

if TYPE_CHECKING:
    from collections.abc import Iterator


# Limit the number of glibc's heaps. Otherwise the 4 MiB buffers of many short-lived threads would
# fragment one heap for each thread.
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8
ctypes.CDLL(None).mallopt(M_ARENA_MAX, 1)
# Keep freed buffers for the next backup. Getting new pages from the kernel takes longer than a
# small backup.
ctypes.CDLL(None).mallopt(M_MMAP_THRESHOLD, 8 << 20)
ctypes.CDLL(None).mallopt(M_TRIM_THRESHOLD, 48 << 20)


GROWN_BYTES = 48 << 20
"""A test process collects garbage when it has grown by this much."""
_smallest = 2**63


def pytest_itemcollected(item: pytest.Function) -> None:
    """Mark a test as slow if it uses a server, because it may have to start that server."""
    case = item.callspec.id.split("-") if hasattr(item, "callspec") else ()
    servers = {"s3", "webdav", "sftp", "s3_for_all", "webdav_server", "sftp_server"}
    if servers & {*case, *item.fixturenames}:
        item.add_marker("slow")


def _resident_bytes() -> int:
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGESIZE")


@pytest.fixture(autouse=True)
def _give_memory_back() -> Iterator[None]:
    """Free unused memory between tests, so that a test process stays below 500 MB."""
    global _smallest  # noqa: PLW0603 - of this process
    _smallest = min(_smallest, _resident_bytes())
    yield
    if _resident_bytes() > _smallest + GROWN_BYTES:
        gc.collect()
        ctypes.CDLL(None).malloc_trim(0)
        _smallest = _resident_bytes()


@pytest.fixture(autouse=True)
def _no_deliberate_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verifier, "COST", 4)
    monkeypatch.setattr(disable, "LOOK_AGAIN_S", 0)


# Look up `rate` before any test patches it, because the package caches a name at its first use.
_rate = functools.cache(backup.rate)


@pytest.fixture(autouse=True)
def _rate_each_password_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(strength, "rate", lambda password, hints=(): _rate(password, tuple(hints)))


@pytest.fixture(scope="session", autouse=True)
def _own_state_folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Use a temporary state folder, because the client saves SFTP host keys there."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture
def workdir() -> Iterator[Path]:
    """A temporary folder that all users may read. It is in memory if possible, for speed."""
    with tempfile.TemporaryDirectory(dir=memory_folder()) as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


@pytest.fixture
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """A vault with the account alice; `served.connection_file()` has its addresses."""
    vault = Served(HonestVault(), tmp_path_factory.mktemp("vault"))
    vault.start()
    yield vault
    vault.stop()


@pytest.fixture(scope="session")
def webdav_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with served_webdav(tmp_path_factory.mktemp("webdav")) as address:
        yield address


@pytest.fixture(scope="session")
def sftp_server() -> Iterator[Server]:
    with running("openssh") as server:
        yield server


@pytest.fixture(scope="session")
def s3_for_all() -> Iterator[str]:
    with served_s3() as address:
        make_bucket(address, "phones")
        yield address


@pytest.fixture
def s3_server(s3_for_all: str) -> Iterator[str]:
    """An S3 server in this process's memory; its bucket `phones` is emptied after each test."""
    yield s3_for_all
    empty_bucket("phones")


@pytest.fixture
def folder_storage(tmp_path: Path) -> Iterator[Storage]:
    with Storage(str(tmp_path / "storage")) as storage:
        yield storage


@pytest.fixture
def webdav_storage(webdav_server: str) -> Iterator[Storage]:
    with webdav_storage_at(webdav_server, f"backups/{uuid4().hex}") as storage:
        yield storage


@pytest.fixture
def s3_storage(s3_server: str) -> Iterator[Storage]:
    with s3_storage_at(s3_server, f"phones/{uuid4().hex}") as storage:
        yield storage


@pytest.fixture(params=["folder", "s3", "webdav"])
def storage(request: pytest.FixtureRequest) -> Storage:
    """An empty storage of each of the three kinds."""
    return request.getfixturevalue(f"{request.param}_storage")


@pytest.fixture
def shell(tmp_path, monkeypatch):
    return Shell(tmp_path, monkeypatch)


@pytest.fixture
def vault_shell(shell, served, monkeypatch):
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(served.connection_file()))
    skip_argon2(monkeypatch)
    skip_pauses(monkeypatch)
    shell.served = served
    return shell
