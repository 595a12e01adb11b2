"""The core of the last release continues every state that this release can leave."""

from __future__ import annotations

import contextlib
import itertools

import pytest

from chaos.conformance.vault import HonestVault
from tests.support.sdk import released_client, rust_core
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.recoveries import KEY


@pytest.mark.slow
def test_the_last_release_gets_the_key_after_a_kill_at_any_step(tmp_path):
    released = released_client.engines()
    assert released.CoreCall is not rust_core.CoreCall
    for has_key, step in itertools.product([False, True], range(30)):
        phone = Client(HonestVault(), tmp_path / f"{has_key}-{step}.json")
        if has_key:
            phone.register()
        phone.kill_at = step
        with contextlib.suppress(Killed):
            phone.change_password(b"right", b"right") if has_key else phone.register()
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(rust_core, "CoreCall", released.CoreCall)
            patch.setattr(rust_core, "CoreMemory", released.CoreMemory)
            earlier = Client(phone.vault, phone.path)
            earlier.resume()
            assert phone.vault.active is None or earlier.recover() == KEY
    assert phone.kill_at is not None, "the call has more steps than were tried"
