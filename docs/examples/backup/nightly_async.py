"""Make a backup without asking anything. For an app with an event loop.

QUORUMVAULT_CONNECTION=vault.json python nightly_async.py ACCOUNT PROFILE PATH...
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from pathlib import Path

from quorumvault import Vault
from quorumvault.backup import (
    AnotherWriter,
    AsyncBackup,
    BackupError,
    KeyReplaced,
    KeyUnknown,
    NotEnabled,
    Progress,
    SourceError,
    StorageFull,
    StorageUnreachable,
)


class Meter(Progress):
    """Bytes and speed on stderr, at most twice a second."""

    def phase(self, name: str, total: int | None) -> None:
        """Start counting."""
        self._name, self._total, self._done = name, total, 0
        self._began = self._told = time.monotonic()

    def advance(self, count: int) -> None:
        """Called from several threads. A lost update does not matter here."""
        self._done += count
        now = time.monotonic()
        if now - self._told > 0.5:
            self._told = now
            speed = self._done / (now - self._began) / 1e6
            of = f" of {self._total / 1e6:.0f}" if self._total else ""
            print(f"{self._name}: {self._done / 1e6:.0f}{of} MB, {speed:.0f} MB/s", file=sys.stderr)


async def main() -> int:
    """Back up what changed. The vault is asked only whether it still has the key."""
    account, profile, *paths = sys.argv[1:]
    connection = os.environ["QUORUMVAULT_CONNECTION"]

    def open_vault(state_file: Path) -> Vault:
        return Vault.from_connection(connection, account, state_file=state_file)

    async with AsyncBackup(None, Path(profile), vault=open_vault) as backup:
        try:
            made = await backup.create(paths, exclude=["*.tmp"], progress=Meter())
        except asyncio.CancelledError:
            print("Stopped. The next backup continues from here.")  # its thread has ended
            raise
        except NotEnabled:
            return 0  # backups are off
        except (StorageUnreachable, AnotherWriter) as error:
            print(f"Not today: {error}")  # the next run uses what was uploaded
            return 3
        except KeyReplaced as strange:
            print(f"Please check now: {strange}")
            return 8
        except (StorageFull, SourceError, KeyUnknown) as trouble:
            print(f"Please check: {trouble}")  # the previous backup is complete
            return 4
        print(
            f"Backup {made.generation}: {made.files} files, {made.bytes} bytes,"
            f" {made.uploaded_bytes} of them uploaded, {made.removed_objects} old objects removed."
        )
        messages = [each.message for each in made.kept] + [each.message for each in made.notices]
        for message in filter(None, [*messages, made.lock.warning if made.lock else None]):
            print(message)
        if unfinished := (await backup.status()).unfinished:
            print(f"Open the app when you can: {unfinished}.")
    is_at_risk = made.lock is not None and made.lock.safety == "at-risk"
    return 9 if made.partial or is_at_risk else 0


if __name__ == "__main__":
    try:
        sys.exit(asyncio.run(main()))
    except BackupError as error:
        sys.exit(str(error))
