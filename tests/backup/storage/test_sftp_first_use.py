"""A password goes only to a server whose key is known or saved (storage.md, Host keys)."""

from __future__ import annotations

import pytest

from quorumvault.storage import ssh_host_keys
from tests.support.backup.ssh_logins import LAX, OLD_SSH
from tests.support.backup.ssh_user import PROGRAMS, SECRET, Asking

pytestmark = pytest.mark.slow
with_ssh = pytest.mark.parametrize("user", ["ssh"], indirect=True)

NO_HOME = "touch ../state;"
FORGETS = "set_ 'UserKnownHostsFile /dev/null';"
WITHHELD = "the password was not sent"
PLACES = {
    "can be saved": (True, ""),
    "no folder": (False, NO_HOME),
    "no file": (False, "mkdir -p ../state/quorumvault/known_hosts"),
    "no folder, and lax": (False, NO_HOME + LAX),
    "no folder, and accept-new": (False, NO_HOME + "set_ 'StrictHostKeyChecking accept-new'"),
    "no folder, but known": (True, NO_HOME + "know $H host_ecdsa"),
    "no folder, but known without port": (True, NO_HOME + "know 127.0.0.1 host_ecdsa"),
    "no folder, and another at port 22": (False, NO_HOME + "know 127.0.0.1 ecdsa"),
    "no folder, but known to the system": (
        True,
        NO_HOME + 'know $H host_ecdsa all; set_ "GlobalKnownHostsFile $PWD/all"',
    ),
    "settings that forget": (False, FORGETS),
    "settings that forget, and lax": (False, FORGETS + LAX),
    "settings that forget, but known to the system": (
        True,
        FORGETS + 'know $H host_ecdsa all; set_ "GlobalKnownHostsFile $PWD/all"',
    ),
}


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(ssh_host_keys, "_unsaved", {})


@pytest.fixture
def server(user):
    user.prepare("add user")
    with (asking := Asking("Password:")).port(user) as user.port:
        yield asking


@pytest.mark.sample(10)
@pytest.mark.parametrize("case", PLACES)
def test_no_connection_sends_the_password_unless_the_key_will_be_recognised(user, server, case):
    is_sent, script = PLACES[case]
    user.prepare(script)
    refusals = [user.refusal(password=SECRET) for _ in range(2)]
    assert server.answers == [SECRET, SECRET] * is_sent
    assert all(not each if is_sent else WITHHELD in each for each in refusals), refusals


@with_ssh
@pytest.mark.parametrize(
    "rule", ["set_ 'KnownHostsCommand /bin/true'", "know '@cert-authority *' ca"]
)
@pytest.mark.parametrize("place", [NO_HOME, FORGETS])
def test_a_rule_that_confirms_no_key_does_not_make_it_known(user, server, rule, place):
    user.prepare(f"{place} {LAX} {rule}")
    assert WITHHELD in user.refusal(password=SECRET)
    assert not server.answers


def test_the_key_is_saved_before_the_password_is_sent(user, server):
    saved = []
    server.at_a_prompt = lambda: saved.append(user.remembered.exists())
    user.connect(password=SECRET)
    assert saved == [True]


@pytest.mark.parametrize("remedy", ["rm ../state", "know $H host_ecdsa"])
def test_a_service_needs_no_restart_after_the_advice_was_followed(user, server, remedy):
    user.prepare(NO_HOME)
    assert "XDG_STATE_HOME" in user.refusal(password=SECRET)
    user.prepare(remedy)
    user.connect(password=SECRET)
    assert user.remembered.exists() == (remedy == "rm ../state")


@pytest.mark.sample(6)
@pytest.mark.parametrize("place", [NO_HOME, FORGETS])
@pytest.mark.parametrize(
    ("script", "options"),
    [
        ("add user", {}),
        ("add user", {"password": "another"}),
        ("take user id_rsa; lock id_rsa", {"passphrase": SECRET}),
        ("take user id_rsa; lock id_rsa", {"password": SECRET}),
    ],
)
def test_a_key_logs_in_although_the_host_key_cannot_be_saved(user, place, script, options):
    user.prepare(place + script)
    assert not user.refusal(**options)


@with_ssh
def test_a_server_cannot_get_the_password_by_asking_for_a_passphrase(user):
    user.prepare(f"add user; {NO_HOME} {OLD_SSH}")
    with (server := Asking("Enter passphrase for key 'k': ")).port(user) as user.port:
        assert WITHHELD in user.refusal(password=SECRET)
    assert not server.answers


@with_ssh
def test_a_key_that_ssh_cannot_write_down_is_not_taken_for_a_known_one(user, server):
    user.prepare(f"""program ssh 'file=${{SSH_ASKPASS%/*}}/known_hosts
        [ ! -f "$SSH_ASKPASS" ] || [ -d $file ] || {{ rm $file; mkdir $file; }}
        exec {PROGRAMS}/ssh "$@"'""")
    assert WITHHELD in user.refusal(password=SECRET)
    assert not server.answers
