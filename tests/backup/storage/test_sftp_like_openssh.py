"""Runs the table of logins with this code, with OpenSSH's `sftp`, and with earlier releases.

`pytest -s -k earlier_release` prints the table with a column for each of them.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support import releases
from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.backup import released_logins, ssh_user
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


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield {
            each: stack.enter_context(released_logins.running(each, tmp_path_factory.mktemp(each)))
            for each in releases.since("0.5.0")
        }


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


def check(user, case, login):
    """Compare this code and `sftp` with the table, and return whether each of them gets in."""
    refusal, sftp = user.refusal(**login.options), sftp_gets_in(user, login)
    assert sftp == login.gets_in or case in BEYOND_SFTP
    if not user.has_ssh and case in NEED_OPENSSH:
        assert "Install OpenSSH" in refusal
    elif not user.has_ssh and case in TOO_MANY_FOR_BUILT_IN:
        assert "IdentitiesOnly" in refusal
    else:
        assert (not refusal) == login.gets_in, refusal
    return {"now": not refusal, "sftp": sftp}


@pytest.mark.sample(50)
@pytest.mark.parametrize("case", LOGINS)
def test_we_get_in_where_sftp_does_and_trust_no_other_server(user, case, login):
    check(user, case, login)


@pytest.mark.platform
@pytest.mark.parametrize("case", LOGINS)
def test_what_an_earlier_release_did_rightly_still_works(released, user, case, login):
    columns = {}
    for release, gets_in in released.items():
        columns[release] = gets_in(*user.location(**login.options))
        user.remembered.unlink(missing_ok=True)
    worked_before = any(columns.values())
    columns |= check(user, case, login)
    cells = [f"{name}: {'yes' if gets_in else 'no'}" for name, gets_in in columns.items()]
    print("\n", case, "with ssh" if user.has_ssh else "without ssh", *cells, sep=" | ")  # noqa: T201
    if worked_before and login.gets_in:
        assert columns["now"]


def test_an_ipv6_address_in_the_url(user, password_sshd):
    user.address = f"[::1]:{password_sshd.port}"
    user.prepare(f"{STRICT} know '{user.address}' host")
    assert not user.refusal(password=SECRET)
    assert user.sftp_gets_in()
