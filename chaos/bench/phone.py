"""Registers each account, recovers its key on a new device, and prints the two times in seconds.

`chaos.bench.latency` runs this file with the SDK of any build, so it uses only released names.
Its arguments are a connection file and the accounts.
"""

import asyncio
import sys
import time
from pathlib import Path

from quorumvault import AsyncVault, connection

PASSWORD = "correct horse battery staple"  # noqa: S105 - for accounts that live a minute


async def _measure(file: Path, account: str) -> None:
    connection.load(file).token(account)  # A phone has its token, and does not import a signer.
    old, new = (file.with_name(f"{account}.{device}") for device in ("old", "new"))
    async with AsyncVault.from_connection(file, account, state_file=old) as vault:
        began = time.monotonic()
        registered = await vault.register(PASSWORD)
        register_s = time.monotonic() - began
    async with AsyncVault.from_connection(file, account, state_file=new) as vault:
        began = time.monotonic()
        key = await vault.recover(PASSWORD)
        recover_s = time.monotonic() - began
    if key != registered.backup_key:
        sys.exit(f"{account} recovered another key than it registered")
    sys.stdout.write(f"{recover_s} {register_s}\n")


if __name__ == "__main__":
    for each in sys.argv[2:]:
        asyncio.run(_measure(Path(sys.argv[1]), each))
