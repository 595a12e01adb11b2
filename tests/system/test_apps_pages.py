"""The Python blocks of docs/apps run in their order, as they are written.

So do the commands that make keys and tokens. clients/tests runs the programs in other languages,
test_testing_pages.py runs the blocks that are tests, and test_undo.py those of undo.md.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import jwt
import pytest

from quorumvault import Vault, WrongPassword
from quorumvault_admin.site.tenant_tables import SIGN_IN_LIMITS
from quorumvault_engines.events import parse_secret
from tests.support import ROOT
from tests.support.docs.pages import blocks
from tests.support.system.subscriptions import subscribed, token_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

PAGES = ROOT / "docs/apps"
TENANT = "apps-pages"
"""A tenant of its own keeps the pages' accounts apart from those of other tests."""
TESTING_YOUR_APP = blocks("docs/apps/python.md")["Testing your app"]


def code(page: str, language: str) -> list[str]:
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (PAGES / page).read_text())


def shell(script: str) -> str:
    return subprocess.check_output(["/bin/sh", "-ec", script], text=True, timeout=60)


def state_seen_with(token: str, vault) -> str:
    endpoints = vault.connection["endpoints"]
    with Vault(endpoints, ca_file=vault.ca_file, token=token, state_file=None) as account:
        return account.status().state


@pytest.fixture
def vault(shared_vault, tmp_path, monkeypatch):
    """The working directory is that of a reader who has started the demo.

    Unlike the demo's tenant, this one has the sign-in limits of a real vault.
    """
    monkeypatch.chdir(tmp_path)
    connection = shared_vault.connection
    connection["tenant"]["iss"] = TENANT
    Path("connection.json").write_text(json.dumps(connection))
    Path(".venv").symlink_to(sys.prefix)
    limits = "".join(f"{key} = {value}\n" for key, value in SIGN_IN_LIMITS.items())
    with subscribed(shared_vault, {TENANT: limits}):
        yield shared_vault


def test_tokens_from_a_connection_file_make_every_guess_despite_the_sign_in_limits(vault):
    """Without Argon2id, several guesses fall into the second of one `auth_time`."""
    options = {"state_file": None, "hazmat_identity_ksf": True}
    with Vault.from_connection("connection.json", "hasty", **options) as account:
        account.register("correct horse battery staple")
        for left in reversed(range(account.status().guesses_remaining)):
            with pytest.raises(WrongPassword) as raised:
                account.recover("a wrong password")
            assert raised.value.remaining == left


@pytest.mark.gate
def test_the_code_on_the_pages_works_as_written(vault, capsys):
    not_run = {page.name for page in PAGES.glob("*.md") if code(page.name, "python")}

    def output_of(page: str) -> str:
        names: dict[str, object] = {}
        for block in code(page, "python"):
            if block in TESTING_YOUR_APP:
                continue
            exec(compile(block, page, "exec"), names)  # noqa: S102 - the pages are ours
        not_run.discard(page)
        return capsys.readouterr().out

    shell(code("integrate.md", "sh")[1])
    assert [output_of("integrate.md")] == code("integrate.md", "text")
    assert output_of("python.md") == "none\n"

    Path("Messages").mkdir()
    Path("Messages/bob.txt").write_text("Dear Bob")
    assert "password" in output_of("file-backups.md")
    assert Path("Restored/Messages/bob.txt").read_text() == "Dear Bob"

    shell(*code("events.md", "sh"))
    assert len(parse_secret(Path("webhook.secret").read_text())) == 32
    Path("events.token").write_text(token_of(vault, TENANT))
    wait_until(lambda: "account.registered erin\n" in output_of("events.md"), "Erin's event")
    assert not_run == {"chaos-tests.md", "undo.md"}

    make_keys, make_token, _doctor = code("tokens.md", "sh")
    shell(make_keys)
    signed = jwt.encode({"sub": "erin"}, jwt.Key.load(Path("tenant.key").read_text(), "ES256"))
    public = jwt.Key.load(Path("tenant.pem").read_text(), "ES256")
    assert jwt.decode(signed, public) == {"sub": "erin"}
    assert state_seen_with(shell(f"{make_token}printenv TOKEN"), vault) == "none"
