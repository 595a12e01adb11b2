"""End-to-end encrypted backups: the reference client for app developers (file-backups.md).

with Backup("s3://bucket/alice", Path("profile"), vault=open_vault) as backup:
    print(backup.enable_with_password("cobalt ferry underneath nine").warning)
    backup.create(["Messages", "Photos"])

Names are imported lazily, so importing only the errors loads none of the libraries.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quorumvault.backup.client import Backup
    from quorumvault.backup.client_async import AsyncBackup
    from quorumvault.backup.errors import (
        AlreadyEnabled,
        AnotherWriter,
        BackupError,
        Cancelled,
        Damaged,
        DeviceStateError,
        FutureVersion,
        InUse,
        KeyReplaced,
        KeyUnknown,
        MistypedDigits,
        NameNotPossible,
        NoBackup,
        NoSpace,
        NotEnabled,
        NotInBackup,
        NotThere,
        NoVerifier,
        RolledBack,
        SourceChanged,
        SourceError,
        SourceRefused,
        SourceUnreadable,
        StorageDenied,
        StorageError,
        StorageFull,
        StorageUnreachable,
        TargetError,
        TargetExists,
        TargetRefused,
        UnfinishedRestore,
        WeakPassword,
        WrongKey,
    )
    from quorumvault.backup.key.key_store import FileKeyStore, KeyStore, MemoryKeyStore
    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.backup.key.manager import Secured
    from quorumvault.backup.key.strength import Strength, rate
    from quorumvault.backup.operations.devices import Device
    from quorumvault.backup.operations.disable import Disabled
    from quorumvault.backup.operations.forget import Freed
    from quorumvault.backup.operations.status import Status
    from quorumvault.backup.options import Check
    from quorumvault.backup.restore import Restored
    from quorumvault.backup.results import Kept, Lost, Made, Notice
    from quorumvault.backup.show import Item, Summary
    from quorumvault.backup.verify import Verified
    from quorumvault.storage.progress import SILENT, Progress

__all__ = [
    "SILENT",
    "AlreadyEnabled",
    "AnotherWriter",
    "AsyncBackup",
    "Backup",
    "BackupError",
    "Cancelled",
    "Check",
    "Damaged",
    "Device",
    "DeviceStateError",
    "Disabled",
    "FileKeyStore",
    "Freed",
    "FutureVersion",
    "InUse",
    "Item",
    "Kept",
    "KeyLock",
    "KeyReplaced",
    "KeyStore",
    "KeyUnknown",
    "Lost",
    "Made",
    "MemoryKeyStore",
    "MistypedDigits",
    "NameNotPossible",
    "NoBackup",
    "NoSpace",
    "NoVerifier",
    "NotEnabled",
    "NotInBackup",
    "NotThere",
    "Notice",
    "Progress",
    "Restored",
    "RolledBack",
    "Secured",
    "SourceChanged",
    "SourceError",
    "SourceRefused",
    "SourceUnreadable",
    "Status",
    "StorageDenied",
    "StorageError",
    "StorageFull",
    "StorageUnreachable",
    "Strength",
    "Summary",
    "TargetError",
    "TargetExists",
    "TargetRefused",
    "UnfinishedRestore",
    "Verified",
    "WeakPassword",
    "WrongKey",
    "rate",
]

_MODULES: Final = {
    "backup.client": ("Backup",),
    "backup.client_async": ("AsyncBackup",),
    "backup.operations.devices": ("Device",),
    "backup.operations.disable": ("Disabled",),
    "backup.operations.forget": ("Freed",),
    "backup.operations.status": ("Status",),
    "backup.options": ("Check",),
    "backup.key.lock_state": ("KeyLock",),
    "backup.key.manager": ("Secured",),
    "backup.key.key_store": ("FileKeyStore", "KeyStore", "MemoryKeyStore"),
    "storage.progress": ("SILENT", "Progress"),
    "backup.restore": ("Restored",),
    "backup.results": ("Kept", "Lost", "Made", "Notice"),
    "backup.show": ("Item", "Summary"),
    "backup.key.strength": ("Strength", "rate"),
    "backup.verify": ("Verified",),
}
"""The module of each public name; all others are in `errors`."""


if not TYPE_CHECKING:  # A type checker that saw this function would accept any name.

    def __getattr__(name: str) -> object:
        """Import a public name at its first use (PEP 562)."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = next((each for each, names in _MODULES.items() if name in names), "backup.errors")
        value: object = getattr(import_module(f"quorumvault.{module}"), name)
        globals()[name] = value
        return value


def __dir__() -> list[str]:
    """All public names, imported or not."""
    return sorted({*globals(), *__all__})


def _for_bundlers() -> None:
    """Make tools such as PyInstaller include the lazily imported modules. Never called.

    They follow import statements, but cannot see what `__getattr__` imports.
    """
    from quorumvault.backup import client_async  # noqa: F401, PLC0415
