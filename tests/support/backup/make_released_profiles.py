"""Writes `profiles.tar.xz`: backup profiles in which a call of a release has failed.

    RELEASE_CHECKOUT/.venv/bin/python -I tests/support/backup/make_released_profiles.py FOLDER

It imports that release's modules. Never make the data again to get a test to pass: devices with
such profiles exist. All its keys are for tests only. The archive has:

    limited/    a backup that a provider's limit has stopped, so its profile has `checked-*`
    changing/   a change of the password whose answers were lost, so it has `failed-call.json`
    facts.json  the time, the chunks that were read back, and the vault of `changing`
"""

from __future__ import annotations

import contextlib
import json
import sys
import tarfile
import tempfile
import time
from pathlib import Path

import pytest

from quorumvault import Unavailable
from quorumvault.backup.errors import StorageError
from tests.support.backup.damage_kit import BackedUpFolder
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser
from tests.support.backup.refusing import Refusing
from tests.support.sdk.released_states.make_unfinished import keys_of, record_of

HERE = Path("/proc/self/cwd")
"""A path that stays valid wherever a test unpacks the data. The name of `checked-*` depends on the
path of the storage."""
ALLOWED_READS = 4


def limited() -> dict:
    home = BackedUpFolder(HERE / "limited")
    home.write({"chat.db": 9 << 16})
    with pytest.MonkeyPatch.context() as patch:
        provider, left = Refusing(patch), iter(range(ALLOWED_READS))
        provider.refuse(
            lambda kind, name: kind == "get" and "/chunks/" in name and next(left, None) is None
        )
        with pytest.raises(StorageError):
            home.back_up()
    answered = {*provider.seen} - {*provider.failed}
    read_back = sorted(name for kind, name in answered if kind == "get" and "/chunks/" in name)
    return {"digits": home.digits, "read_back": read_back}


def changing() -> dict:
    user = BackupUser(HERE / "changing")
    user.phone().enable_with_password(PASSWORD)

    def lose(call, answer):
        reply = answer()
        return None if call.step == "put" else reply

    user.vault.interfere = lose
    with pytest.raises(Unavailable):
        user.phone().change_password(OTHER_PASSWORD)
    return {
        "password": OTHER_PASSWORD,
        "vault": keys_of(user.vault) | record_of(user.vault),
    }


def main(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as root, contextlib.chdir(root):
        facts = {"limited": limited(), "changing": changing(), "made_at_s": time.time()}
        Path("facts.json").write_text(json.dumps(facts, indent=2) + "\n")
        with tarfile.open(folder / "profiles.tar.xz", "x:xz") as archive:
            archive.add(root, ".")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
