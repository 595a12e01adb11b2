"""The data directory of a node process on a small file system of its own, and copies of it.

Where mounting is allowed, it is a tmpfs of fixed size, so it can really be full (ENOSPC) without
affecting other files. For power cuts, it is an ext4 file system in an image file. It may hold the
node's token too. A copy is taken while the process is paused, like a volume snapshot, and leaves
out the token, which stands for a separate device.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
import struct
import subprocess
import time
from pathlib import Path
from typing import Final

from cluster.storage.disk_space import FULL_SHARE
from cluster.storage.layout import data_files

PAGE_BYTES: Final = 4096
BRANCH, LEAF = 1, 2
"""Kinds of LMDB pages."""
SIZE_BYTES: Final = 128 * 1024 * 1024
"""The size of a node's file system.

It is a hundred times what a short run writes, and has room for snapshots.
"""
BALLAST: Final = "ballast"
_SHUT_DOWN, _WITHOUT_FLUSH = 0x8004_587D, struct.pack("I", 2)
"""EXT4_IOC_SHUTDOWN and EXT4_GOING_FLAGS_NOLOGFLUSH, from linux/ext4.h."""
CHUNK_BYTES: Final = 1024 * 1024
FILL_PAUSE_S: Final = 0.02
"""The pause between two chunks while the disk is filled. It limits the rate to 50 MiB a second."""
RESERVE_PAUSE_S: Final = 0.4
"""The pause between two chunks once only the node's reserve of space is left.

A node needs time to notice that, and to finish its batches. With `FILL_PAUSE_S`, a real disk's
reserve would last 5 s, but the 5 MiB of this disk would last only 0.1 s, which a busy node can
miss.
"""
STORE_FILE: Final = Path("store") / "data.mdb"
HEADER: Final = struct.Struct("<10xHHH")
"""The fields of an LMDB page header that are read: the flags, and the bounds of the unused gap
within the page."""


def why_no_mount() -> str | None:
    """Why tmpfs cannot be mounted here; None if it can."""
    if os.geteuid() != 0:
        return "mounting a tmpfs of fixed size needs root"
    if shutil.which("mount") is None or shutil.which("umount") is None:
        return "mount is not installed"
    status = Path("/proc/self/status").read_text("utf-8")
    effective = next(line for line in status.splitlines() if line.startswith("CapEff:"))
    if not int(effective.split()[1], 16) >> 21 & 1:  # CAP_SYS_ADMIN, linux/capability.h
        return "mounting a tmpfs of fixed size needs CAP_SYS_ADMIN"
    return None


def why_no_power_cut() -> str | None:
    """Why no file system on a loop device can be mounted here; None if it can."""
    if why_no_mount() is not None:
        return "discarding unsynced data needs root, with the right to mount"
    if shutil.which("mkfs.ext4") is None:
        return "mkfs.ext4 is needed; on Debian, run apt-get install e2fsprogs"
    try:
        os.close(os.open("/dev/loop-control", os.O_RDWR))
    except OSError:
        return "loop devices are needed, which a container gets only with --privileged"
    return None


class NodeDisk:
    """The data directory of a node. The node must be down when contents are exchanged.

    Args:
        path: the data directory.
        aside: a path on another file system for copies; created when needed.
    """

    def __init__(self, path: Path, aside: Path) -> None:
        self.path = path
        self._image = aside / "image"
        self._right = aside / "right"
        self._device = aside / "ext4"
        self._mounted: Path | None = None
        self._links: tuple[Path, ...] = ()

    def mount(self) -> None:
        """Mount a tmpfs of SIZE_BYTES over the directory; raises OSError."""
        self._mount(self.path, "tmpfs", f"size={SIZE_BYTES},mode=0700", "quorumvault-chaos")

    def mount_with_token(self, token_dir: Path, *, for_power_cuts: bool) -> None:
        """Move the HSM token and the empty data directory to one new file system.

        Symbolic links take their places, so the node's settings stay valid. It raises OSError.
        """
        place = self.path.with_name("disk")
        if for_power_cuts:
            self._device.parent.mkdir(mode=0o700, exist_ok=True)
            _run("mkfs.ext4", "-q", "-m0", "-b4096", str(self._device), f"{SIZE_BYTES >> 10}k")
            self._mount(place, "ext4", "loop", str(self._device))
        else:
            self._mount(place, "tmpfs", f"size={SIZE_BYTES},mode=0700", "quorumvault-chaos")
        self.path.mkdir(mode=0o700, exist_ok=True)
        self._links = (self.path, token_dir)
        for folder in self._links:
            folder.symlink_to(shutil.move(folder, place / folder.name))
        self._sync()

    def _mount(self, place: Path, kind: str, options: str, device: str) -> None:
        place.mkdir(mode=0o700, parents=True, exist_ok=True)
        _run("mount", "-t", kind, "-o", options, device, str(place))
        self._mounted = place

    def unmount(self) -> None:
        """Unmount the node's file system, which deletes its data but keeps its HSM token.

        A second call does nothing.
        """
        if self._mounted is None:
            return
        try:
            for link in filter(Path.is_symlink, self._links):
                source = link.readlink()
                link.unlink()
                link.mkdir(mode=0o700)
                if link != self.path:
                    _copy(source, link)
        finally:
            self._detach(self._mounted)

    def _detach(self, place: Path) -> None:
        _run("umount", "--lazy", str(place))  # A test may have a file open there.
        self._mounted = None

    def cut_power(self) -> None:
        """Discard all that was not synced, and mount the disk again; raises OSError."""
        place = self._mounted or self.path
        folder = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
        try:
            # The call stops whichever file system has this folder, even that of the machine.
            number = os.fstat(folder).st_dev
            loop = Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}/loop/backing_file")
            if not loop.exists() or not self._device.samefile(loop.read_text().removesuffix("\n")):
                raise OSError(f"{place} is not on the node's own loop device")
            fcntl.ioctl(folder, _SHUT_DOWN, _WITHOUT_FLUSH)
        finally:
            os.close(folder)
        self._detach(place)
        # Another mount namespace may keep the stopped file system alive, so a copy is mounted.
        stopped = self._device.rename(self._device.with_suffix(".stopped"))
        _run("cp", "--sparse=always", str(stopped), str(self._device))
        stopped.unlink()
        self._mount(place, "ext4", "loop", str(self._device))

    def fill(self) -> int:
        """Write a file until the disk is full, and return the file's size.

        It writes slowly, so that the node can notice that space is running out.
        """
        descriptor = os.open(self.path / BALLAST, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        size = CHUNK_BYTES
        try:
            while size:
                if size == CHUNK_BYTES:
                    in_reserve = shutil.disk_usage(self.path).free < SIZE_BYTES * FULL_SHARE
                    time.sleep(RESERVE_PAUSE_S if in_reserve else FILL_PAUSE_S)
                try:
                    os.write(descriptor, bytes(size))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2
            return os.fstat(descriptor).st_size
        finally:
            os.close(descriptor)

    def free(self) -> None:
        """Delete the file that `fill` wrote."""
        (self.path / BALLAST).unlink(missing_ok=True)

    @property
    def has_copy(self) -> bool:
        """Whether there is a copy."""
        return self._image.exists()

    @property
    def exchanged(self) -> bool:
        """Whether the directory holds old or damaged contents, and `aside` the original ones."""
        return self._right.exists()

    def copy(self) -> None:
        """Copy the contents; the process must be paused."""
        shutil.rmtree(self._image, ignore_errors=True)
        _copy(self.path, self._image)

    def use_copy(self) -> None:
        """Replace the directory's contents with the copy, and move the originals to `aside`."""
        self._set_aside()
        _empty(self.path)
        _copy(self._image, self.path)
        self._sync()

    def flip(self, where: float) -> str:
        """Flip one bit in the node's stores, and return a description of its place.

        `where` is the position, from 0 to 1. The unused gap within a page is skipped, because
        nothing reads it. Free pages are not skipped.
        """
        self._set_aside()
        files = data_files(self.path)
        index = min(int(where * len(files)), len(files) - 1)
        file, where = files[index], where * len(files) - index
        size = file.stat().st_size
        at = _beyond_gap(file, min(int(size * where), size - 1))
        with file.open("r+b") as opened:
            opened.seek(at)
            byte = opened.read(1)[0]
            opened.seek(at)
            opened.write(bytes([byte ^ 0x10]))
        place = f"byte {at % PAGE_BYTES} of page {at // PAGE_BYTES} of {size // PAGE_BYTES}"
        return place if len(files) == 1 else f"{place} of worker {index}"

    def restore_original(self) -> None:
        """Put back the original contents of the data directory, in place of old or damaged ones."""
        _empty(self.path)
        _copy(self._right, self.path)
        self._sync()
        shutil.rmtree(self._right)

    def _sync(self) -> None:
        """Sync the file system, so that a later power cut cannot undo the test's own writes."""
        if self._mounted is not None:
            _run("sync", "--file-system", str(self._mounted))

    def discard_original(self) -> None:
        """Delete the original contents, because the node has continued with the changed ones."""
        shutil.rmtree(self._right, ignore_errors=True)

    def _set_aside(self) -> None:
        if self.exchanged:  # The node has refused an earlier change.
            self.restore_original()
        _copy(self.path, self._right)


def _beyond_gap(file: Path, at: int) -> int:
    """Return the position `at`, or the end of the unused gap of an LMDB page if it is in one."""
    page, byte = divmod(at, PAGE_BYTES)
    with file.open("rb") as opened:
        opened.seek(page * PAGE_BYTES)
        header = opened.read(HEADER.size)
    if len(header) < HEADER.size:
        return at
    kind, lower, upper = HEADER.unpack(header)
    if kind in (BRANCH, LEAF) and lower <= byte < upper < PAGE_BYTES:
        return page * PAGE_BYTES + int(upper)
    return at


def _copy(source: Path, target: Path) -> None:
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for each in source.iterdir():
        if each.name == BALLAST:
            continue
        if each.is_dir():
            shutil.copytree(each, target / each.name)
        else:
            shutil.copy2(each, target / each.name)


def _empty(folder: Path) -> None:
    for each in folder.iterdir():
        if each.is_dir():
            shutil.rmtree(each)
        else:
            each.unlink()


def _run(*argv: str) -> None:
    done = subprocess.run(argv, capture_output=True, check=False)
    if done.returncode != 0:
        raise OSError(f"{' '.join(argv)}: {done.stderr.decode().strip()}")
