"""Made `vault.tar.xz` and `facts.json`, once, with the program of commit 1f5a4ab.

    CHECKOUT_OF_1f5a4ab/.venv/bin/python -I tests/support/system/released_0_1/make.py

It imports that commit's modules and runs with no other. Never make the data again to get a test to
pass: vaults with these bytes exist. All its keys and passwords are for tests only.

An archive keeps what git would lose: file modes and empty folders.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from chaos.processes import ProcessCluster
from quorumvault import Vault, WrongPassword

HERE = Path(__file__).resolve().parent
ROOT = Path("/tmp/quorumvault-level-1")
PASSWORD = "quiet Zugspitze borrows seven umbrellas"
PHONE_FILES = {"note.txt": "first release\n", "photos/Grüße.jpg": "no picture\n" * 20}


class KilledError(Exception):
    """Ends a call before it saves its state."""


def interrupt(vault: Vault, call, when) -> None:
    """End `call` at the first save for which `when(saved state, next state)` holds."""
    store = vault._twin._store
    save = store.save

    def dead(_state) -> None:
        raise KilledError

    def dying(state) -> None:
        if when(store.load(), state):
            store.save = dead
            raise KilledError
        save(state)

    store.save = dying
    with contextlib.suppress(KilledError):
        call()
    assert store.save is dead


def guess(vault: Vault, times: int) -> None:
    for number in range(times):
        with contextlib.suppress(WrongPassword):
            vault.recover(f"wrong {number}")


def client(name: str, state_file: Path | None) -> Vault:
    return Vault.from_connection(
        ROOT / "connection.json", name, state_file=state_file, hazmat_identity_ksf=True
    )


def account(name: str) -> dict:
    key = os.urandom(32)
    with client(name, ROOT / "clients" / f"{name}.json") as vault:
        if name.startswith("registering"):
            interrupt(vault, lambda: vault.register(PASSWORD, key), lambda s, _: s.registration)
        elif name == "changed":
            vault.register("the former password")
            vault.register(PASSWORD, key)
        else:
            vault.register(PASSWORD, key)
        guess(vault, {"three-wrong": 3, "nine-wrong": 9, "locked": 10, "proven": 4}.get(name, 0))
        if name.startswith("recovering"):
            interrupt(
                vault, lambda: vault.recover(PASSWORD), lambda _, s: s.attempt and s.attempt.opened
            )
        elif name == "proven":
            vault.recover(PASSWORD)
        elif name == "deleted":
            vault.delete()
    with client(name, None) as vault:
        while (status := vault.status()).state == "exhausted":
            time.sleep(0.2)
    return {"state": status.state, "guesses": status.guesses_remaining, "key": key.hex()}


def phone() -> None:
    home = ROOT / "phone"
    for name, text in PHONE_FILES.items():
        (home / "data" / name).parent.mkdir(parents=True, exist_ok=True)
        (home / "data" / name).write_text(text)
    (home / "password").write_text(PASSWORD)
    enable = [
        "enable", "--password", "--password-file", home / "password", "--storage", ROOT / "storage",
        "--connection", ROOT / "connection.json", "--account", "phone",
    ]  # fmt: skip
    for words in (enable, ["create", home / "data"]):
        subprocess.run(
            [sys.executable, "-m", "quorumvault.cli", "backup", *words],
            env=os.environ | {"HOME": str(home), "XDG_STATE_HOME": str(home / "state")},
            check=True,
        )


async def live(cluster: ProcessCluster) -> dict:
    await cluster.start()
    accounts = {}
    for name in ("untouched", "three-wrong", "nine-wrong", "proven", "changed", "locked"):
        accounts[name] = await asyncio.to_thread(account, name)
    await cluster.replace(5)
    await cluster.until_ready(cluster.nodes)
    await asyncio.to_thread(phone)
    for name in ("registering-1", "registering-2", "recovering-1", "recovering-2"):
        accounts[name] = await asyncio.to_thread(account, name)
    await cluster.kill(4)  # it misses the deletion, and has to get it from the others' logs
    accounts["deleted"] = await asyncio.to_thread(account, "deleted")
    await cluster.terminate(1, 2, 3, 6)
    return accounts


def needed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if member.name.endswith((".log", "/lock.mdb", "/node-5")) else member


async def main() -> None:
    os.chdir(ROOT)  # so that `python -m` finds no other checkout
    cluster = await ProcessCluster.create(ROOT, wan="none", shards=2, grace_s=5)
    try:
        accounts = await live(cluster)
    finally:
        await cluster.stop()
    (ROOT / "words.json").write_text(json.dumps(cluster.words, indent=2))
    facts = {"root": str(ROOT), "password": PASSWORD, "accounts": accounts, "phone": PHONE_FILES}
    (HERE / "facts.json").write_text(json.dumps(facts, indent=2) + "\n")
    with tarfile.open(HERE / "vault.tar.xz", "w:xz") as archive:
        archive.add(ROOT, ".", filter=needed)
    shutil.rmtree(ROOT)


if __name__ == "__main__":
    ROOT.mkdir()
    asyncio.run(main())
