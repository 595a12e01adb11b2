"""A failure inside the core becomes an honest error, and prints nothing (I11, I12)."""

from __future__ import annotations

import pytest

from quorumvault import errors
from quorumvault._io import runner
from quorumvault_engines._engines import CoreCall
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import fail, serve
from tests.support.sdk.served_vault import open_vault


def test_a_panic_becomes_an_error_and_its_text_appears_nowhere(served, capfd):
    with open_vault(served) as vault:
        vault.status()
        pool = vault._vault._account.pool
        pool.endpoints = pool.endpoints[:1]  # the core's memory now has positions out of bounds
        with pytest.raises(errors.VaultError, match=r"^the library has a bug: [a-z ]+$") as caught:
            vault.recover("right")
    assert (caught.value.charged, capfd.readouterr().err) == ("no", "")


def test_a_core_that_fails_after_an_attempt_does_not_deny_the_guess(served, monkeypatch):
    calls = []

    def keep_call(*arguments):
        calls.append(CoreCall(*arguments))
        return calls[-1]

    def end_call(answer):
        calls[-1].close()  # a panic does that too
        return answer()

    Client(served.vault, None).register()
    monkeypatch.setattr(runner, "CoreCall", keep_call)
    serve(served.vault, attempt=end_call)
    with open_vault(served) as vault:
        assert fail(errors.VaultError, vault.recover, "right").charged == "unknown"
