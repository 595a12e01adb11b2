"""The header of a SoftHSM token is put back after an interrupted login, and in no other case.

tests/system/test_every_write.py interrupts real nodes and commands at each of their writes.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

import hsm
from hsm import Pin, errors, login, softhsm_header, softhsm_sync, stamps
from hsm.pin_change import change_pin
from hsm.settings import PinSource
from tests.hsm.conftest import ENROLMENT, PIN, SO_PIN
from tests.support.abilities import mount, needs_root
from tests.support.waiting import wait_until

NEW = Pin("new-pin-5678")
NOBODY = 65534


class Token:
    """A provisioned token and its files."""

    def __init__(self, softhsm):
        others = set(softhsm.tokens.iterdir())
        self.softhsm, self.settings = softhsm, softhsm.ready()
        (self.folder,) = set(softhsm.tokens.iterdir()) - others
        self.header, self.copy = self.folder / "token.object", self.folder / "token.object.copy"

    def interrupt_a_login(self, header=None):
        """Leave the files of a process that was killed in a login."""
        softhsm_header._write_copy(self.folder, self.header.read_bytes())
        if header is not None:
            self.header.write_bytes(header)

    def stamp(self, **changes):
        return self.softhsm.on_token(replace(self.settings, **changes), stamps.read)

    def util(self, *arguments):
        command = ["softhsm2-util", "--token", self.settings.token_label, *arguments]
        subprocess.run(command, check=True, capture_output=True)

    def initialise_again(self):
        label = self.settings.token_label
        self.util("--init-token", "--label", label, "--so-pin", SO_PIN, "--pin", NEW.reveal())


@pytest.fixture
def token(softhsm):
    made = Token(softhsm)
    yield made
    softhsm.module().repairs.clear()


@pytest.mark.slow
def test_a_header_that_is_cut_at_any_byte_or_has_only_zeros_is_put_back(token):
    whole = token.header.read_bytes()
    for remnant in (*(whole[:length] for length in range(len(whole))), bytes(len(whole))):
        token.interrupt_a_login(remnant)
        assert token.stamp() == ENROLMENT, len(remnant)
        assert not token.copy.exists()


def test_a_repair_is_logged_and_reported_once(softhsm, token, caplog):
    token.interrupt_a_login(b"")
    made = softhsm.hsm(token.settings)
    made.start()
    (line,) = made.take_repairs()
    assert f"{token.settings.token_label!r}; it was repaired" in line
    assert caplog.messages == [line]
    assert made.take_repairs() == []


def test_a_repair_brings_back_no_earlier_stamp(softhsm, token):
    """A node that is logged in goes on while the header is empty."""

    def write_beside_a_killed_command(opened):
        token.interrupt_a_login(b"")
        stamps.write(opened, b"newer")

    softhsm.on_token(token.settings, write_beside_a_killed_command)
    assert token.stamp() == b"newer"


OTHER_LOGIN = """
import fcntl, sys
with open(sys.argv[1], "r+b", buffering=0) as header:
    fcntl.lockf(header, fcntl.LOCK_EX)
    header.truncate(0)
    print(flush=True)
    header.write(sys.stdin.buffer.read())
"""
"""Does what SoftHSM does in another program, and waits while the header is empty."""


def is_awaited(path):
    """Whether the kernel lists somebody who waits for a lock on this file."""
    lines = Path("/proc/locks").read_text().splitlines()
    return any("->" in line and f":{path.stat().st_ino} " in line for line in lines)


@pytest.mark.slow
@pytest.mark.parametrize("has_copy", [False, True])
def test_another_programs_change_of_the_pin_is_awaited_and_not_undone(softhsm, token, has_copy):
    old = token.header.read_bytes()
    change_pin(token.settings, NEW)
    changed = token.header.read_bytes()
    token.header.write_bytes(old)
    if has_copy:
        token.interrupt_a_login()

    def guard():
        arguments = softhsm.module(), token.settings.token_label
        with softhsm_header.locked(*arguments), softhsm_header.protected(*arguments):
            return token.copy.exists()

    argv, pipe = [sys.executable, "-c", OTHER_LOGIN, token.header], subprocess.PIPE
    with ThreadPoolExecutor() as pool, subprocess.Popen(argv, stdin=pipe, stdout=pipe) as other:
        other.stdout.readline()
        was_protected = pool.submit(guard)
        wait_until(lambda: was_protected.done() or is_awaited(token.header))
        other.communicate(changed)
    assert was_protected.result()
    assert list(softhsm.module().repairs) == []
    assert token.stamp(pin=NEW) == ENROLMENT


def test_softhsms_lock_is_held_until_the_repair_is_durable(token, monkeypatch):
    """By then, the repair has closed other descriptors of the header."""
    token.interrupt_a_login(b"")
    sync_file, refused = softhsm_sync.sync_file, []

    def sync_and_try_the_lock(path):
        sync_file(path)
        with token.header.open("r+b") as header, pytest.raises(BlockingIOError) as caught:
            fcntl.lockf(header, fcntl.LOCK_SH | fcntl.LOCK_NB)
        refused.append(caught.value)

    monkeypatch.setattr(softhsm_sync, "sync_file", sync_and_try_the_lock)
    assert token.stamp() == ENROLMENT
    assert refused


@contextmanager
def directory_lock(softhsm):
    """Take the lock of the token directory, without waiting."""
    folder = os.open(softhsm.tokens, os.O_RDONLY)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(folder)


def test_a_token_without_its_lock_file_is_repaired(token):
    token.interrupt_a_login(b"")
    token.header.with_name("token.lock").unlink()
    assert token.stamp() == ENROLMENT


def test_a_directory_that_stays_locked_gives_a_warning_and_the_repair_goes_on(
    softhsm, token, monkeypatch, caplog
):
    monkeypatch.setattr(softhsm_header, "DIRECTORY_WAIT_S", 0.01)
    token.interrupt_a_login(b"")
    with directory_lock(softhsm):
        assert token.stamp() == ENROLMENT
    assert f"another process has locked {softhsm.tokens} for 0.01 s" in caplog.messages[0]


def test_a_lock_on_another_seats_token_delays_no_login(softhsm, token):
    softhsm.blank()
    others = [x for x in softhsm.tokens.glob("*/token.lock") if x.parent != token.header.parent]
    with ThreadPoolExecutor() as pool, others[0].open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert pool.submit(token.stamp).result(timeout=20) == ENROLMENT


def lose_the_copy(token):
    token.copy.unlink()
    token.header.write_bytes(b"")


def delete_the_header(token):
    token.header.unlink()


def shred_the_header(token):
    subprocess.run(["/usr/bin/shred", "--exact", token.header], check=True)


def take_another_header(token, length=None):
    token.header.write_bytes(Token(token.softhsm).header.read_bytes()[:length])


def take_a_part_of_another_header(token):
    take_another_header(token, 200)


def initialise_again_and_lose_the_header(token):
    token.initialise_again()
    token.header.write_bytes(b"")


@pytest.mark.parametrize(
    "fault",
    [
        lose_the_copy,
        delete_the_header,
        shred_the_header,
        take_a_part_of_another_header,
        initialise_again_and_lose_the_header,
    ],
)
def test_a_token_that_is_gone_stays_gone(token, fault):
    token.interrupt_a_login()
    fault(token)
    before = token.header.exists() and token.header.read_bytes()
    if fault is shred_the_header:  # SoftHSM would try to read a value of a random length.
        softhsm = token.softhsm.module()
        with softhsm_header.locked(softhsm, token.settings.token_label):
            pass
    else:
        with pytest.raises(errors.TokenMissing):
            token.stamp()
    assert (token.header.exists() and token.header.read_bytes()) == before


def test_the_whole_header_of_another_token_is_not_replaced(token):
    token.interrupt_a_login()
    take_another_header(token)
    before = token.header.read_bytes()
    with softhsm_header.locked(token.softhsm.module(), token.settings.token_label):
        assert token.header.read_bytes() == before


def test_a_token_that_was_initialised_again_keeps_its_new_pin(token):
    token.interrupt_a_login()
    token.initialise_again()
    with pytest.raises(errors.PinWrong):
        token.stamp()
    with pytest.raises(errors.StampMissing):
        token.stamp(pin=NEW)
    assert not token.copy.exists()


def test_deleting_the_token_with_softhsms_tool_deletes_the_copy(softhsm, token):
    token.interrupt_a_login()
    token.util("--delete-token")
    assert list(softhsm.tokens.iterdir()) == []


def test_a_token_that_awaits_its_repair_is_not_created_a_second_time(token):
    token.interrupt_a_login(b"")
    module, label = token.settings.module, token.settings.token_label
    with pytest.raises(errors.TokenExists):
        hsm.init_token(module, token_label=label, so_pin=Pin(SO_PIN), pin=Pin(PIN))


def test_a_completed_change_of_the_pin_is_never_undone(token):
    token.interrupt_a_login()
    assert change_pin(token.settings, NEW)
    assert not token.copy.exists()
    token.interrupt_a_login(b"")
    with pytest.raises(errors.PinWrong):
        token.stamp()
    assert token.stamp(pin=NEW) == ENROLMENT


def test_a_refused_pin_is_recorded_although_the_header_cannot_be_synced(token, monkeypatch):
    source = PinSource(token.softhsm.root / "pin", token.softhsm.root / "refused", True)

    def fail(_path):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(softhsm_sync, "sync_file", fail)
    with pytest.raises(errors.PinWrong):
        token.stamp(pin=NEW, pin_source=source)
    assert source.refusal_file.read_bytes()


def test_the_data_directory_may_be_the_token_directory(softhsm, token):
    source = PinSource(softhsm.root / "pin", softhsm.tokens / "refused", records_refusal=True)
    assert token.stamp(pin_source=source) == ENROLMENT


def test_the_token_directory_is_read_from_the_configuration_as_softhsm_reads_it(softhsm, token):
    lines = f"directories.tokendir = /nowhere\r\ndirectories.tokendir={softhsm.tokens} # ours\r\n"
    (softhsm.root / "softhsm2.conf").write_bytes(b"# Gr\xfc\xdfe\n" + lines.encode())
    token.interrupt_a_login(b"")
    softhsm.on_token(token.settings, lambda opened: stamps.write(opened, b"next"))
    assert token.stamp() == b"next"


@contextmanager
def as_the_nodes_user():
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)


@pytest.fixture
def owned(softhsm, token):
    subprocess.run(["/bin/chown", "-R", f"{NOBODY}:{NOBODY}", softhsm.root], check=True)
    return token


@needs_root
def test_the_node_repairs_a_login_that_root_has_interrupted(owned):
    owned.header.chmod(0o640)
    owned.interrupt_a_login(b"")
    left = owned.copy.stat()
    assert (left.st_uid, left.st_gid, stat.S_IMODE(left.st_mode)) == (NOBODY, NOBODY, 0o640)
    with as_the_nodes_user():
        assert owned.stamp() == ENROLMENT


@needs_root
def test_the_node_still_owns_a_header_that_root_has_repaired(owned):
    owned.interrupt_a_login(b"")
    owned.stamp()
    assert {path.stat().st_uid for path in owned.folder.iterdir()} == {NOBODY}


@needs_root
def test_files_and_tokens_of_root_hinder_neither_a_login_nor_a_stamp(softhsm, owned):
    Token(softhsm).interrupt_a_login(b"")
    for name in ("notes.txt", "token.object.copy", "token.object.copy.lock"):
        (owned.folder / name).touch(0o600)
    with as_the_nodes_user():
        softhsm.on_token(owned.settings, lambda opened: stamps.write(opened, b"next"))
        assert owned.stamp() == b"next"


@needs_root
def test_a_command_that_may_not_write_to_the_folder_logs_in(owned):
    owned.folder.chmod(0o500)
    with as_the_nodes_user():
        assert owned.stamp() == ENROLMENT


@pytest.fixture
def small_disk(softhsm):
    mount("-t", "tmpfs", "-o", "size=256k,nr_inodes=64", "tmpfs", softhsm.tokens)
    yield softhsm.tokens
    subprocess.run(["/bin/umount", "--lazy", softhsm.tokens], check=True)


def use_all_bytes(disk):
    with suppress(OSError):
        (disk / "ballast").write_bytes(bytes(1 << 20))


def use_all_inodes_but_one(disk):
    for number in range(os.statvfs(disk).f_favail - 1):
        (disk / f"ballast-{number}").touch()


@pytest.mark.slow
@pytest.mark.parametrize("fill", [use_all_bytes, use_all_inodes_but_one])
async def test_a_node_names_a_full_disk_and_does_not_log_in_until_there_is_room(
    softhsm, small_disk, monkeypatch, fill
):
    made, logins = softhsm.started(), []
    try_pin = login._try_pin
    monkeypatch.setattr(login, "_try_pin", lambda *given: logins.append(try_pin(*given)))
    fill(small_disk)
    with pytest.raises(errors.HsmUnavailable, match="the disk of SoftHSM's token is full"):
        await made.write_stamp(b"new")
    wait_until(lambda: made._backoff_s > 0.5, "it has tried several times to reopen the token")
    assert "is full" in made.reason
    assert logins == []
    for ballast in small_disk.glob("ballast*"):
        ballast.unlink()
    wait_until(lambda: made.healthy)
    assert made.read_stamp() == ENROLMENT


def test_a_command_does_not_log_in_on_a_full_disk(softhsm, small_disk):
    token = Token(softhsm)
    before = sorted(token.folder.iterdir()), token.header.read_bytes()
    use_all_bytes(small_disk)
    with pytest.raises(errors.TokenDiskFull):
        token.stamp()
    assert (sorted(token.folder.iterdir()), token.header.read_bytes()) == before


@pytest.mark.slow
def test_the_old_stamp_stays_if_the_disk_takes_only_a_part_of_the_new_one(token):
    script = (
        "import resource, signal, sys, hsm, pathlib; from hsm import provisioning, stamps\n"
        "token = hsm.HsmSettings(pathlib.Path(sys.argv[1]), sys.argv[2], hsm.Pin(sys.argv[3]))\n"
        "resource.setrlimit(resource.RLIMIT_FSIZE, (2048, 2048))\n"
        "provisioning.with_token(token, lambda opened: stamps.write(opened, bytes(3000)))"
    )
    argv = [sys.executable, "-Bc", script, token.settings.module, token.settings.token_label, PIN]
    assert (
        b"SoftHSM could not write" in subprocess.run(argv, capture_output=True, check=False).stderr
    )
    assert token.stamp() == ENROLMENT


def test_a_link_with_another_name_is_softhsm_too_if_its_tokens_can_be_found(softhsm, token):
    (link := softhsm.root / "pkcs11.so").symlink_to(token.settings.module)
    assert softhsm_sync.token_folders(link) == [token.folder]
    (softhsm.root / "softhsm2.conf").unlink()
    softhsm_sync.sync_token_files(link)
    with pytest.raises(errors.HsmUnavailable, match="No such file"):
        softhsm_sync.sync_token_files(token.settings.module)


def test_the_checks_of_a_start_find_a_token_that_awaits_its_repair(softhsm, token):
    other = Token(softhsm)
    token.interrupt_a_login(b"")
    files = softhsm_sync.token_files(token.settings.module, token.settings.token_label)
    assert files.written == [token.folder]
    assert other.folder not in files.read


@pytest.mark.slow
def test_the_old_stamp_stays_if_a_new_file_stays_empty(softhsm, token, monkeypatch):
    """SoftHSM 2.7 then returns the new stamp from its memory, as if it had been written."""
    create = stamps._create

    def create_beside_an_empty_file(*arguments):
        create(*arguments)
        (token.folder / "unwritten.object").touch()

    before = set(token.folder.iterdir())
    with monkeypatch.context() as patched:
        patched.setattr(stamps, "_create", create_beside_an_empty_file)
        with pytest.raises(errors.HsmUnavailable, match=r"could not write .*unwritten"):
            softhsm.on_token(token.settings, lambda opened: stamps.write(opened, b"lost"))
    assert before < set(token.folder.iterdir())
    softhsm.on_token(token.settings, lambda opened: stamps.write(opened, b"next"))
    assert token.stamp() == b"next"
