"""Runs the table of logins with this code and with OpenSSH's `sftp`."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.backup import ssh_user
from tests.support.backup.ssh_logins import (
    BEYOND_SFTP,
    LOGINS,
    NEED_OPENSSH,
    STRICT,
    TOO_MANY_FOR_BUILT_IN,
)
from tests.support.backup.ssh_user import SECRET

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:unclosed <socket"),  # paramiko's, for a dead agent
]


@pytest.fixture(scope="module")
def password_sshd():
    skip_unless_mounting_is_allowed()
    with ssh_user.sshd_with_password() as server:
        yield server


@pytest.fixture(scope="module")
def rclone(sshd):
    with ssh_user.rclone_like(sshd) as server:
        yield server


@pytest.fixture
def freebsd(user):
    with ssh_user.Asking("Password for anna@nas:").port(user) as port:
        yield SimpleNamespace(port=port)


@pytest.fixture
def login(user, request, case):
    user.port = request.getfixturevalue(LOGINS[case].server).port
    user.address = "nas" if case.startswith("route") else ""
    user.prepare(LOGINS[case].script)
    return LOGINS[case]


def sftp_gets_in(user, login):
    options = login.options
    keys = options.get("key_filename", [])
    keys = [keys] if isinstance(keys, str) else keys
    arguments = [f"-i{Path(each).expanduser()}" for each in keys]
    arguments += ["-oIdentityAgent=none"] * ("allow_agent" in options)
    if "look_for_keys" in options:
        user.prepare("set_ 'IdentityFile none'")
    if "ssh_config" in options:
        user.prepare(f"touch none; cp {options['ssh_config']} config")
    return user.sftp_gets_in(*arguments, trusts_new_hosts=login.server == "sshd")


@pytest.mark.sample(50)
@pytest.mark.parametrize("case", LOGINS)
def test_we_get_in_where_sftp_does_and_trust_no_other_server(user, case, login):
    refusal = user.refusal(**login.options)
    assert sftp_gets_in(user, login) == login.gets_in or case in BEYOND_SFTP
    if not user.has_ssh and case in NEED_OPENSSH:
        assert "Install OpenSSH" in refusal
    elif not user.has_ssh and case in TOO_MANY_FOR_BUILT_IN:
        assert "IdentitiesOnly" in refusal
    else:
        assert (not refusal) == login.gets_in, refusal


def test_an_ipv6_address_in_the_url(user, password_sshd):
    user.address = f"[::1]:{password_sshd.port}"
    user.prepare(f"{STRICT} know '{user.address}' host")
    assert not user.refusal(password=SECRET)
    assert user.sftp_gets_in()
