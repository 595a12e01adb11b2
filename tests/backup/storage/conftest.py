"""An SSH server, and a user who logs in to it with and without the program `ssh`."""

import pytest

from tests.support.backup import ssh_user


@pytest.fixture(scope="module")
def sshd():
    with ssh_user.sshd_with_all_keys() as server:
        yield server


@pytest.fixture(params=["ssh", "built-in"])
def user(request, workdir, sshd, monkeypatch):
    with ssh_user.new_user(workdir, sshd, monkeypatch, has_ssh=request.param == "ssh") as made:
        yield made
