"""Simulates phones that run the real client and can be killed during a key change.

A phone is the folder of a profile. Each call of `BackupUser.phone` starts the app again: two starts
share only the files on the disk. Calls to the vault run the SDK's own code in virtual time, without
sockets. `KillSwitch` kills the app before any durable step: replacing or removing a file, a request
to the vault, saving the SDK's state, making a backup, and changing the folder of an old key.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault.backup.client import Backup
from quorumvault.backup.key import copies, replaced_keys
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.operations import back_up, disable
from quorumvault.errors import Unavailable
from quorumvault.storage.client import Storage
from quorumvault.storage.progress import Progress
from quorumvault_engines import durable_file
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.rust_core import PythonCore

PASSWORD = "cobalt ferry underneath nine"
OTHER_PASSWORD = "amber violin seventeen harbours"
MESSAGES = {"messages.db": b"SELECT 'hello'" * 100, "photos/one.jpg": b"\xff\xd8" * 3000}


@dataclass
class KillSwitch:
    """Kills the app at step number `at`. If that is None, it only records the steps."""

    at: int | None = None
    steps: list[str] = field(default_factory=list)

    def step(self, name: str) -> None:
        self.steps.append(name)
        if self.at is not None and len(self.steps) > self.at:
            self.at = None
            raise Killed(name)

    def wrap(self, name: str, call: Callable[..., Any]) -> Callable[..., Any]:
        def wrapped(*args: Any, **options: Any) -> Any:
            self.step(name)
            return call(*args, **options)

        return wrapped

    def watch(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(
            durable_file, "replace_file", self.wrap("write", durable_file.replace_file)
        )
        monkeypatch.setattr(
            durable_file, "remove_file", self.wrap("remove", durable_file.remove_file)
        )
        for module, name in (
            (back_up, "make_backup"),
            (disable, "delete_key_folder"),
            (copies, "delete_key_folder"),
            (replaced_keys, "write_document"),
            (Storage, "erase"),
        ):
            monkeypatch.setattr(module, name, self.wrap(name, getattr(module, name)))


class KillableClient(Client):
    """A client that the `KillSwitch` can kill at each request and each save of its state."""

    kill_switch: KillSwitch

    def send(self, vault, endpoint, method, path, body):
        self.kill_switch.step(path)
        return super().send(vault, endpoint, method, path, body)

    def perform(self, kind, *work):
        if kind == "save":
            self.kill_switch.step("state")
        return super().perform(kind, *work)


class FlowVault:
    """The interface of `quorumvault.Vault` over `KillableClient`."""

    def __init__(
        self, vault: HonestVault, path: Path, kill_switch: KillSwitch, previous=None
    ) -> None:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        self._client = KillableClient(vault, path, previous=previous)
        self._client.kill_switch = kill_switch

    def register(self, password, backup_key=None, *, replace=False, if_absent=False):
        if if_absent:
            return self._client.register_if_absent(password, backup_key)
        return self._client.register(password, backup_key, replace=replace)

    def resume_registration(self):
        return self._client.resume()

    def abandon_registration(self):
        return self._client.abandon()

    def recover(self, password):
        return self._client.recover(password)

    def status(self, *, timeout_s=None):
        return self._client.status()

    def _confirmed_status(self, confirmation, _timeout_s=None):
        return PythonCore(self._client).confirmed_status(confirmation)

    def delete(self, *, only=None, final=False):
        self._client.delete(only, final=final)

    def close(self):
        pass


@dataclass
class BackupUser:
    """A vault, a storage, and the phones of one account."""

    root: Path
    vault: HonestVault = field(default_factory=HonestVault)
    kill_switch: KillSwitch = field(default_factory=KillSwitch)
    previous: HonestVault | None = None

    def __post_init__(self) -> None:
        self._paths = 0
        self.storage = self.root / "storage"
        self.data = self.root / "data"
        for name, content in MESSAGES.items():
            path = self.data / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)

    def phone(self, name: str = "phone", **options: Any) -> Backup:
        """Start the app on this phone."""
        folder = self.root / name
        options.setdefault(
            "vault", lambda path: FlowVault(self.vault, path, self.kill_switch, self.previous)
        )
        options.setdefault("device_name", name)
        return Backup(options.pop("storage", str(self.storage)), folder, **options)

    def fresh(self, what: str) -> Path:
        """Return a path that has not been used yet."""
        self._paths += 1
        return self.root / f"{what}-{self._paths}"

    def key(self, name: str = "phone") -> bytes | None:
        return FileKeyStore(self.root / name).load("current")

    def next_key(self, name: str = "phone") -> bytes | None:
        return FileKeyStore(self.root / name).load("next")

    def requests(self) -> list[str]:
        """The requests to the vault, except for `GET /v1/vault`."""
        return [f"{c.method} {c.path}" for c in self.vault.calls if c.path != "/v1/vault"]

    def folders_in_use(self) -> list[str]:
        """The names of the key folders that hold any object other than the note `moved`."""
        objects = (path for path in self.storage.glob("qv*/*/*") if path.name != "moved")
        return sorted({path.parents[1].name for path in objects})

    def key_folders(self) -> list[str]:
        return sorted(path.name for path in self.storage.glob("qv*"))


def lose_vault_during_new_key(user: BackupUser, phone: Backup) -> None:
    """Leave an unfinished new key that has a backup, and a vault that is down."""

    class Outage(Progress):
        def phase(self, _name, _total):
            user.vault.down = {1, 2, 3, 4, 5}

    with pytest.raises(Unavailable):
        phone.new_key(
            [user.data], password=OTHER_PASSWORD, no_other_storage=True, progress=Outage()
        )


def whole(backup: Backup) -> bool:
    """Whether this phone can read every byte of the backup of `MESSAGES`."""
    files = {item.path: item.size for item in backup.files() if item.kind == "file"}
    expected = {f"data/{name}": len(content) for name, content in MESSAGES.items()}
    return backup.verify().files == len(MESSAGES) and files == expected


def restored(backup: Backup, target: Path) -> dict[str, bytes]:
    """The files after a restore, by path in the source folder."""
    backup.restore(target)
    root = target / "data"
    return {
        str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()
    }
