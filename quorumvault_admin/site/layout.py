"""Where a machine keeps the vault's files, and who owns them."""

from __future__ import annotations

import os
import stat
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault_engines.durable_file import replace_file, sync_directory

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path


@dataclass(frozen=True, kw_only=True)
class Layout:
    """The folders of a node, or those of the backup service and the probe."""

    home: Path
    """The folder with cluster.json and, on a node, the seat package and the data directory."""
    tls: Path
    """The folder with cert.pem and key.pem."""
    ca: Path
    config: Path
    """The folder with node.toml and the tenants' keys."""
    probe_key: Path
    clients: tuple[Path, ...] = ()
    """The folders that each get a copy of ca.pem and operator/connection.json."""
    seat: tuple[Path, ...] = ()
    """All paths that belong to the present node or service. The first one is cluster.json or
    contains it."""
    owner: tuple[int, int]
    owned: Mapping[Path, int]
    """The folders that belong to the user `owner`, with their modes. That user cannot replace any
    of them by a link."""
    inner: tuple[Path, ...] = ()
    """Further folders to create, which lie inside the folders of `owned`."""

    @property
    def cluster(self) -> Path:
        """The cluster file. It is written last, so it shows that an installation is complete."""
        return self.home / "cluster.json"

    @property
    def settings(self) -> Path:
        """The node's configuration."""
        return self.config / "node.toml"

    @property
    def pending_key(self) -> Path:
        """The key whose certificate has been requested."""
        return self.tls / "pending-key.pem"

    @property
    def old(self) -> Path:
        """The folder that has a subfolder for each earlier node of this machine."""
        return self.seat[0].with_name("old")

    def make_folders(self) -> None:
        """Create missing folders. Docker may have created some already, as root."""
        for folder, mode in self.owned.items():
            folder.mkdir(mode, parents=True, exist_ok=True)
            if folder.stat().st_uid != self.owner[0]:
                # Linux lets only its owner link a certificate to cert.pem.old.
                for path in folder.glob("cert.pem"):
                    os.lchown(path, *self.owner)
                os.chown(folder, *self.owner)
                folder.chmod(mode)
            sync_directory(folder.parent)
        for folder in self.inner:
            with self.writing(folder):
                folder.mkdir(0o700, exist_ok=True)
                sync_directory(folder.parent)

    @contextmanager
    def writing(self, path: Path) -> Iterator[None]:
        """Act as the user `owner` in the `with` block, if `path` is in that user's folders.

        The process switches from root to that user, because root would follow any links that the
        user has placed there.
        """
        if os.geteuid() != 0 or not any(map(path.is_relative_to, self.owned)):
            yield
            return
        group = os.getegid()
        os.setegid(self.owner[1])
        os.seteuid(self.owner[0])
        try:
            yield
        finally:
            os.seteuid(0)
            os.setegid(group)

    def put(self, path: Path, data: bytes, mode: int = 0o644) -> None:
        """Write a file as the owner of its folder."""
        with self.writing(path):
            put(path, data, mode)


def put(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Replace a file durably, unless it has this content. An existing one keeps its permissions."""
    if not path.exists():
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, data, mode)
    elif path.read_bytes() != data:
        before = path.stat()
        replace_file(path, data, stat.S_IMODE(before.st_mode))
        if os.geteuid() == 0:
            os.lchown(path, before.st_uid, before.st_gid)


def content(path: Path) -> bytes:
    """The content of a file, which is empty if the file does not exist."""
    return path.read_bytes() if path.exists() else b""
