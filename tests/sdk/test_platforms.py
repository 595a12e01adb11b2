"""The SDK inside an application, and on macOS and Windows, whose system calls are replaced here."""

from __future__ import annotations

import errno
import fcntl
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorumvault.backup.restorer import safe_moves
from quorumvault_engines import durable_file
from tests.support import PACKAGES, ROOT

OURS = set(PACKAGES) - {"quorumvault", "quorumvault_engines"}

IMPORT_ALL = """
import sys
import quorumvault, quorumvault.backup, quorumvault.testing
for package in (quorumvault, quorumvault.backup, quorumvault.testing):
    for name in package.__all__:
        getattr(package, name)
print(*sys.modules)
"""

# Import all other packages before the tests change `sys.platform`.
WINDOWS = """
import aiohttp, asyncio, ctypes, errno, fcntl, fsspec, jwt, msgspec, os, ssl, sys, types, zxcvbn
import cryptography.hazmat.primitives.ciphers.aead, shamir_mnemonic
from pathlib import Path

flock, replace, moves = fcntl.flock, os.replace, []

def locking(descriptor, mode, size):
    assert (os.lseek(descriptor, 0, os.SEEK_CUR), size) == (0, 1)
    try:
        flock(descriptor, {2: 6, 0: 8}[mode])
    except BlockingIOError:
        raise PermissionError(errno.EACCES, "Permission denied") from None

def move(source, target, flags):
    moves.append(flags)
    if Path(target).is_dir():
        return 0
    replace(source, target)
    return 1

sys.platform = "win32"
asyncio.ProactorEventLoop = asyncio.SelectorEventLoop
sys.modules["fcntl"] = None
sys.modules["msvcrt"] = types.SimpleNamespace(locking=locking, LK_NBLCK=2, LK_UNLCK=0)
ctypes.WinDLL = lambda name, use_last_error: types.SimpleNamespace(MoveFileExW=move)
ctypes.get_last_error = lambda: 5
ctypes.WinError = lambda code: PermissionError(errno.EACCES, "Access is denied")
libc = ctypes.CDLL(None)
ctypes.CDLL = lambda name, use_errno: {"msvcrt": libc}[name]
os.supports_dir_fd = set()
for name in (
    "O_CLOEXEC O_DIRECTORY O_NOCTTY O_NOFOLLOW O_NONBLOCK O_PATH O_SYNC chown fchmod fchown fork"
    " fstatvfs getegid geteuid getgid getuid lchown mkfifo posix_fadvise pread pwrite statvfs sync"
).split():
    delattr(os, name)
"""

KEEP_A_STATE_FILE = """
from quorumvault._io.state_file import StateFile

path = Path(sys.argv[1]) / "alice.json"
one, two = StateFile(path), StateFile(path)
state = "the second"
with one.locked():
    one.write("the first")
    one.write(state)
    try:
        with two.locked():
            raise AssertionError("locked twice")
    except quorumvault.StateFileError as error:
        assert "in use" in str(error)
with two.locked():
    assert two.read() == state
assert moves == [9, 9]  # MOVEFILE_REPLACE_EXISTING | MOVEFILE_WRITE_THROUGH
assert {each.name for each in path.parent.iterdir()} == {"alice.json", "alice.json.lock"}

path.unlink()
path.mkdir()
try:
    one.write(state)
except quorumvault.StateFileError as error:
    assert "Access is denied" in str(error)
"""

OPEN_A_BACKUP = r"""
from quorumvault.backup import AsyncBackup, Backup, BackupError

for kind in (Backup, AsyncBackup):
    for storage in (r"C:\copies", r"\\server\copies", "copies", "memory://copies", None):
        try:
            kind(storage, Path(sys.argv[1], "profile"))
        except BackupError as error:
            assert "Linux and macOS only" in str(error), error
        else:
            raise AssertionError(f"no error for {storage}")
"""


def run(program: str, folder: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", program, str(folder)],
        cwd=folder, env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True, text=True, timeout=60, check=False,
    )  # fmt: skip


@pytest.mark.slow
def test_an_application_may_have_packages_with_the_names_of_ours(tmp_path):
    for name in OURS:
        (tmp_path / name).mkdir()
        (tmp_path / name / "__init__.py").write_text("raise SystemExit('not the SDK to import')")
    done = run(IMPORT_ALL, tmp_path)
    assert done.returncode == 0, done.stderr
    assert OURS.isdisjoint(done.stdout.split())


@pytest.mark.slow
def test_windows_imports_everything_and_keeps_a_state_file(tmp_path):
    done = run(WINDOWS + IMPORT_ALL + KEEP_A_STATE_FILE, tmp_path)
    assert done.returncode == 0, done.stderr


@pytest.mark.slow
def test_windows_refuses_file_backups_at_the_first_call(tmp_path):
    done = run(WINDOWS + IMPORT_ALL + OPEN_A_BACKUP, tmp_path)
    assert done.returncode == 0, done.stderr
    assert not list(tmp_path.iterdir())


@pytest.fixture
def macos(monkeypatch):
    """Replaces F_FULLFSYNC and fsync of macOS; the first fails with the error number in `fails`."""
    calls, fails = [], []

    def control(descriptor: int, command: int) -> int:
        calls.append(command)
        if fails:
            raise OSError(fails[0], os.strerror(fails[0]))
        return 0

    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", "F_FULLFSYNC", raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("fsync"))
    return calls, fails


def test_macos_flushes_the_drives_own_cache(macos):
    calls, _ = macos
    durable_file.fsync(0)
    assert calls == ["F_FULLFSYNC"]


def test_macos_on_a_network_disk_falls_back_to_fsync(macos):
    calls, fails = macos
    fails.append(errno.ENOTSUP)
    durable_file.fsync(0)
    assert calls == ["F_FULLFSYNC", "fsync"]


def test_macos_reports_a_disk_that_failed(macos):
    calls, fails = macos
    fails.append(errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        durable_file.fsync(0)
    assert calls == ["F_FULLFSYNC"]


def test_macos_flushes_the_whole_volume_after_a_restore(macos, monkeypatch):
    class Libc:
        def fsync_volume_np(self, descriptor: int, flags: int) -> int:
            assert flags == 3  # SYNC_VOLUME_FULLSYNC | SYNC_VOLUME_WAIT
            return {7: 0, 8: errno.EIO}[descriptor]  # it returns the error, and leaves errno alone

    monkeypatch.setattr(safe_moves, "_libc", Libc())
    safe_moves.sync_disk(7)
    with pytest.raises(OSError, match="Input/output error"):
        safe_moves.sync_disk(8)
