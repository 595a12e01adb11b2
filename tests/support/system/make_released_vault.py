"""Writes `vault.tar.xz` and `facts.json` into a new folder, with the program of a release.

    RELEASE_CHECKOUT/.venv/bin/python -I tests/support/system/make_released_vault.py FOLDER

It imports that release's modules, and needs root. Never make the data again to get a test to pass:
vaults with these bytes exist. All its keys and passwords are for tests only.
"""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import hashlib
import json
import os
import shutil
import sqlite3
import subprocess
import sys
import tarfile
import time
from pathlib import Path

from chaos.local.cluster import ProcessCluster, ProcessNode
from chaos.process import replacement
from quorumvault import Vault, WrongPassword
from tests.support import forked, write_faults

ROOT = Path("/tmp/quorumvault-released")
CONNECTION = ("--connection", ROOT / "connection.json")
PASSWORD = "quiet Zugspitze borrows seven umbrellas"
WORKERS = (2, 1, 2, 1, 1)
PRUNED = (1, 3, 4)
"""The nodes whose audit trails are pruned."""
KILLED_LOGINS = {
    4: write_faults.Point("write", "tokens/*/token.object", 1),
    6: write_faults.Point("unlink", "tokens/*/token.object.copy", 1),
}
"""Where a last start is killed. Both tokens keep `token.object.copy`, and only node 4 needs it."""
WRONG_GUESSES = {"three-wrong": 3, "locked": 10, "proven": 4, "locked-later": 10}
DEVICES = {
    "phone": {"note.txt": "from the phone\n", "photos/Grüße.jpg": "no picture\n" * 20},
    "laptop": {"letter.txt": "from the laptop\n", "photos/Grüße.jpg": "no picture\n" * 20},
}


def command(*words: object, home: Path = ROOT) -> str:
    return subprocess.check_output(
        [sys.executable, "-m", "quorumvault_cli", *map(str, words)],
        env=os.environ | {"HOME": str(home), "XDG_STATE_HOME": str(home / "state")},
        text=True,
    )


def client(name: str) -> Vault:
    state_file = ROOT / "clients" / f"{name}.json"
    return Vault.from_connection(
        ROOT / "connection.json", name, state_file=state_file, hazmat_identity_ksf=True
    )


def register(name: str) -> str:
    with client(name) as vault:
        return vault.register(PASSWORD).backup_key.hex()


def use(name: str) -> dict:
    with client(name) as vault:
        for number in range(WRONG_GUESSES.get(name, 0)):
            with contextlib.suppress(WrongPassword):
                vault.recover(f"wrong {number}")
        if name == "proven":
            vault.recover(PASSWORD)
        elif name == "deleted":
            vault.delete()
        while (status := vault.status()).state == "exhausted":
            time.sleep(0.2)
    return {"state": status.state, "guesses": status.guesses_remaining}


def back_up_devices() -> None:
    (ROOT / "password").write_text(PASSWORD)
    by_password = (
        "--password", "--password-file", ROOT / "password", "--storage", ROOT / "storage",
        *CONNECTION, "--account", "devices",
    )  # fmt: skip
    for (device, files), first_step in zip(DEVICES.items(), ("enable", "recover"), strict=True):
        home = ROOT / device
        for name, text in files.items():
            (home / "data" / name).parent.mkdir(parents=True, exist_ok=True)
            (home / "data" / name).write_text(text)
        command("backup", first_step, *by_password, home=home)
        command("backup", "create", home / "data", "--device-name", device, home=home)


def back_up_database() -> list[str]:
    """Back up two similar versions of a database, and return their SHA-256 hashes."""
    home, digests = ROOT / "tablet", []
    (home / "data").mkdir(parents=True)
    command(
        "backup", "enable", "--password", "--password-file", ROOT / "password",
        "--storage", ROOT / "database-storage", *CONNECTION, "--account", "database", home=home,
    )  # fmt: skip
    for numbers in (range(130), range(130, 132)):
        with contextlib.closing(sqlite3.connect(home / "data/chat.db")) as database, database:
            database.execute("CREATE TABLE IF NOT EXISTS messages (text)")
            rows = [(f"{number:04}" * 1000,) for number in numbers]
            database.executemany("INSERT INTO messages VALUES (?)", rows)
        command("backup", "create", home / "data", "--device-name", "tablet", home=home)
        digests.append(hashlib.sha256((home / "data/chat.db").read_bytes()).hexdigest())
    return digests


def lose_a_backup() -> None:
    """Delete the only backup of another storage. The nodes notice that at the next backup."""
    for _ in range(2):
        command("cluster", "backup", ROOT / "lost-backups", *CONNECTION)
        shutil.rmtree(ROOT / "lost-backups")


def kill_in_login(node: ProcessNode, point: write_faults.Point) -> None:
    faults = write_faults.WriteFaults(node.folder)
    faults.begin(point, write_faults.kill)
    words = faults.arguments(forked.PROGRAM, "node", "run", "--config", node.config)
    argv = [sys.executable, "-m", write_faults.__name__, *words]
    subprocess.run(argv, env=node.environment, timeout=120, check=False)
    assert list(node.token_dir.glob("*/token.object.copy")), faults.points


def lost_at_s(node: ProcessNode) -> int:
    return json.loads((node.data_dir / "last-backup.json").read_text())["lost"]


def fill() -> dict:
    """Create the accounts.

    One account is locked after the backup, so its lock is recorded only in a list of endings.
    """
    names = ("untouched", "three-wrong", "proven", "locked", "deleted")
    accounts = {name: {"key": register(name)} | use(name) for name in names}
    halfway = dt.datetime.now(dt.UTC).isoformat()
    back_up_devices()
    lose_a_backup()
    key = register("locked-later")
    command("cluster", "backup", ROOT / "vault-backups", *CONNECTION)
    accounts["locked-later"] = {"key": key} | use("locked-later")
    command("cluster", "backup", ROOT / "vault-backups", *CONNECTION, "--ended-only")
    database = back_up_database()
    for node in PRUNED:
        command("audit", "prune", *CONNECTION, "--node", node, "--before", halfway, "--yes")
    return {"accounts": accounts, "database": database, "pruned": PRUNED}


def needed(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    return None if member.name.endswith((".log", "/lock.mdb", "/node-5")) else member


async def main(folder: Path) -> None:
    os.chdir(ROOT)  # so that `python -m` finds no other checkout
    cluster = await ProcessCluster.create(ROOT, wan="none", shards=2, grace_s=1, workers=WORKERS)
    try:
        await cluster.start()
        await replacement.replace(cluster, 5)
        made = await asyncio.to_thread(fill)
        trail = await asyncio.to_thread(command, "audit", "export", *CONNECTION)
        await cluster.kill(3)  # its files stay as a crash leaves them
        await cluster.terminate(1, 2, 4, 6)
    finally:
        await cluster.stop()
    for number, point in KILLED_LOGINS.items():
        kill_in_login(cluster.nodes[number], point)
    made["backup_lost_at_s"] = {number: lost_at_s(node) for number, node in cluster.nodes.items()}
    (ROOT / "trail.jsonl").write_text(trail)
    (ROOT / "words.json").write_text(json.dumps(cluster.words, indent=2))
    facts = {"root": str(ROOT), "password": PASSWORD, "devices": DEVICES, **made}
    (folder / "facts.json").write_text(json.dumps(facts, indent=2) + "\n")
    with tarfile.open(folder / "vault.tar.xz", "w:xz") as archive:
        archive.add(ROOT, ".", filter=needed)
    shutil.rmtree(ROOT)


if __name__ == "__main__":
    ROOT.mkdir()
    Path(sys.argv[1]).mkdir()
    asyncio.run(main(Path(sys.argv[1]).resolve()))
