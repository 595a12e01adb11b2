"""What we add to OpenSSH's login: options, first use, the care for secrets, and the errors."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import re
import select
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

import paramiko
import pytest

from chaos.local.workers import has_ended
from quorumvault.backup.errors import StorageDenied, StorageError, StorageUnreachable
from quorumvault.storage import connect, ssh_host_keys, ssh_program
from quorumvault.storage.client import Storage
from tests.support.abilities import needs_root
from tests.support.backup import ssh_user
from tests.support.backup.ssh_logins import OLD_SSH, WRAPPER
from tests.support.backup.ssh_user import SECRET, Asking, listening, sshd_with
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
with_ssh = pytest.mark.parametrize("user", ["ssh"], indirect=True)


# ---------------------------------------------------------------- options


def test_the_settings_of_the_system_apply_after_those_of_the_user(user):
    user.prepare("add user; echo 'StrictHostKeyChecking yes' >system")
    assert "not confirmed by a known_hosts file" in user.refusal()
    user.prepare("set_ 'StrictHostKeyChecking no'")
    user.connect()


@with_ssh
def test_a_key_of_the_configuration_is_offered_once(user, monkeypatch):
    """Unlike in the other tests, $HOME is the account's own home, as it is for most users."""
    monkeypatch.setenv("HOME", home := pwd.getpwuid(os.getuid()).pw_dir)
    folder = os.path.relpath(user.folder, os.path.realpath(home))
    user.prepare(f"""set_ "UserKnownHostsFile $PWD/known_hosts"
        for key in 1 2; do take $key; set_ "IdentityFile ~/{folder}/$key"; done""")
    offered, server = [], Asking()
    server.check_auth_publickey = lambda _, key: offered.append(key) or paramiko.AUTH_FAILED
    with server.port(user) as user.port:
        assert "accepted no key" in user.refusal(ssh_config=str(user.folder / "config"))
    assert len(offered) == 2


@with_ssh
def test_a_setting_that_ssh_does_not_know_is_left_to_the_built_in_login(user):
    """`ssh` only warns of the outdated setting, so the message must name the line after it."""
    user.prepare("add user; set_ 'Host lab' 'RSAAuthentication yes' 'Unheard of'")
    user.connect()
    user.prepare("set_ 'Host *' 'RevokedHostKeys none'")
    assert re.search(r"RevokedHostKeys .*/\.ssh/config:? line 3\b", user.refusal())


def test_the_option_for_a_host_key_policy_is_followed(user):
    user.prepare("add user")
    assert "must be one of auto_add, warning" in user.refusal(host_key_policy="rejekt")
    assert "must be one of auto_add, warning" in user.refusal(host_key_policy=["reject"])
    with pytest.raises(StorageError, match="not found in known_hosts"):
        user.connect(host_key_policy="reject")
    assert not user.refusal(host_key_policy="auto_add")


LEAVES_ITS_STORAGE_OPEN = """
import json, os, pathlib, signal, sys
from quorumvault.storage.client import Storage
storage = Storage(*json.loads(sys.argv[1]))
(ssh,) = "".join(x.read_text() for x in pathlib.Path("/proc/self/task").glob("*/children")).split()
os.kill(int(ssh), signal.SIGSTOP)
print(ssh)
"""


@with_ssh
def test_an_ssh_that_hangs_ends_with_the_program(user):
    """After Ctrl-C, a restore does not wait for the threads that still use a connection."""
    user.prepare("add user")
    argv = [sys.executable, "-c", LEAVES_ITS_STORAGE_OPEN, json.dumps(user.location())]
    ssh = int(subprocess.check_output(argv))
    try:
        wait_until(lambda: has_ended(ssh), "the end of ssh")
    except BaseException:
        os.kill(ssh, signal.SIGKILL)
        raise


# ---------------------------------------------------------------- host certificates

CERTIFICATES = {
    "valid": (True, "-h -n 127.0.0.1"),
    "expired": (False, "-h -n 127.0.0.1 -V -2d:-1d"),
    "not yet valid": (False, "-h -n 127.0.0.1 -V +1d:+2d"),
    "for no host": (False, "-h"),
    "critical option": (False, "-h -n 127.0.0.1 -O critical:unknown"),
    "SHA-1": (False, "-h -n 127.0.0.1 -t ssh-rsa"),
}


@pytest.mark.parametrize("case", CERTIFICATES)
def test_only_a_valid_host_certificate_is_trusted(user, case):
    is_valid, arguments = CERTIFICATES[case]
    user.prepare(f"""add user; know '@cert-authority *' rsa; take rsa; take host_rsa.pub
        ssh-keygen -q -s rsa -I host {arguments} host_rsa.pub
        install -m 644 host_rsa-cert.pub $K""")
    with sshd_with(user, SFTP, f"HostCertificate {user.keys}/host_rsa-cert.pub") as user.port:
        refusal = user.refusal()
    assert not refusal if is_valid else "host key" in refusal


def test_a_certificate_of_a_user_or_with_a_wrong_signature_has_no_authority(sshd, tmp_path):
    ssh_user.script("sign host -n 127.0.0.1", tmp_path, K=str(sshd.home))
    valid, of_user = (
        paramiko.PublicBlob.from_file(each / "host-cert.pub") for each in (sshd.home, tmp_path)
    )
    blobs = valid.key_blob, of_user.key_blob, valid.key_blob.replace(b"host", b"most")
    signers = [ssh_host_keys.authority(valid.key_type, each, "127.0.0.1") for each in blobs]
    assert signers == [(sshd.home / "ca.pub").read_text().split()[1], None, None]


# ---------------------------------------------------------------- first use


@pytest.mark.parametrize("remedy", ["the advice", "known_hosts"])
def test_a_key_is_shown_and_remembered_at_its_first_use_but_not_for_ssh(user, remedy, caplog):
    user.prepare("add user; ssh-keygen -lf $K/host.pub >shown")
    user.connect()
    user.connect()
    assert user.remembered.read_text().split()[1:] == (user.keys / "host.pub").read_text().split()
    assert caplog.text.count((user.folder / "shown").read_text().split()[1]) == 1
    assert not (user.folder / "known_hosts").exists()
    user.prepare(f"rm {user.remembered}; know $H other {user.remembered}")
    with pytest.raises(StorageDenied, match=r"host key .*SHA256:.* line 1") as refused:
        user.connect()
    advice = str(refused.value).rpartition(": ")[2]
    user.prepare(advice if remedy == "the advice" else "know $H host")
    user.connect()


@pytest.mark.parametrize("entry", ["$H other", "'@revoked *' host", "'@cert-authority *' other"])
def test_a_remembered_key_does_not_outweigh_known_hosts(user, entry):
    user.prepare("add user")
    user.connect()
    user.prepare(f"know {entry}")
    assert "host key" in user.refusal()


def test_a_key_that_cannot_be_saved_holds_for_this_process_with_a_warning(user, caplog):
    user.prepare("add user; touch ../state")
    user.connect()
    user.connect()
    assert caplog.text.count("cannot be saved") == 1


# ---------------------------------------------------------------- secrets


@pytest.mark.parametrize("password", [SECRET, "wrong \\n $HOME 'ä' %s ", None])
def test_a_server_can_require_a_key_and_then_prompt_for_the_password(user, password):
    user.prepare("add user")
    with (server := Asking("Passwort:")).port(user) as user.port:
        assert (not user.refusal(password=password)) == (password == SECRET)
    assert server.answers == [password] * bool(password)


@with_ssh
@pytest.mark.parametrize("prompt", ["Verification code:", "Enter passphrase for key 'k': "])
def test_a_second_prompt_gets_no_secret_and_is_named(user, prompt):
    user.prepare("add user")
    with (server := Asking("Password:", prompt)).port(user) as user.port:
        assert prompt.strip() in user.refusal(password=SECRET, passphrase="other secret")
    assert server.answers == [SECRET]


@with_ssh
@pytest.mark.parametrize("program", ["", WRAPPER, OLD_SSH], ids=["plain", "wrapper", "old"])
def test_a_jump_host_does_not_get_the_password(user, program):
    user.prepare(program)
    with (gate := Asking("Password:")).port(user) as port:
        user.prepare(f"""add user; know gate host_ecdsa gates; set_ 'Host gate' 'Port {port}'
            set_ 'HostName 127.0.0.1' "User $U" 'HostKeyAlias gate' "UserKnownHostsFile $PWD/gates"
            set_ 'Host 127.0.0.1' 'ProxyJump gate'""")
        assert "Only the server itself" in user.refusal(password=SECRET)
    assert not any(gate.answers)


@with_ssh
def test_the_password_passes_a_proxy_that_runs_a_command_on_the_jump_host(user):
    """Such a proxy makes the standard error that it shares with our `ssh` non-blocking."""
    gate = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    server, jump = Asking("Password:"), Asking()
    jump.check_auth_publickey = lambda *_: paramiko.AUTH_SUCCESSFUL

    def relay(channel, _command):
        def forward():
            with contextlib.suppress(OSError, EOFError), target:
                while data := (ready := select.select([channel, target], [], [])[0][0]).recv(4096):
                    (target if ready is channel else channel).sendall(data)

        target = socket.create_connection(("127.0.0.1", user.port))
        threading.Thread(target=forward, daemon=True).start()
        return True

    jump.check_channel_exec_request = relay
    with server.port(user) as user.port, jump.port(user) as port:
        user.prepare(f'add user; set_ "ProxyCommand ssh {gate} -p {port} 127.0.0.1 nc %h %p"')
        user.connect(password=SECRET)
    assert server.answers == [SECRET]


@with_ssh
def test_a_jump_host_does_not_get_the_password_as_a_passphrase(user):
    """Before version 8.5, `ssh` does not mark a server's prompts, so a server can ask this way."""
    ask = """$SSH_ASKPASS "Enter passphrase for key k" >~/.ssh/answer"""
    (user.folder / "config").write_text(f"ProxyCommand sh -c '{ask}; true'")
    with pytest.raises(StorageError):
        user.connect(password=SECRET)
    assert (user.folder / "answer").read_text() == "\n"


def test_a_password_in_the_url_is_sent_as_it_is_written_and_a_refusal_says_so(user):
    user.prepare("add user")
    server = Asking("Password:")
    with server.port(user) as port, pytest.raises(StorageDenied, match="percent-dec") as refused:
        Storage(f"sftp://anna:cobalt%2Dferry@127.0.0.1:{port}/x")
    assert server.answers == ["cobalt%2Dferry"]
    assert "cobalt" not in str(refused.value)


@pytest.mark.parametrize(("written", "meant"), [("anna%40home", "anna@home"), ("a%2540", "a%40")])
def test_the_user_in_the_url_is_percent_decoded_once(user, written, meant):
    user.prepare("add user")
    server = Asking("Password:")
    with server.port(user) as port, pytest.raises(StorageDenied):
        Storage(f"sftp://{written}:cobalt@127.0.0.1:{port}/x")
    assert server.users == {meant}


def test_an_unlocked_key_is_not_left_in_the_agent(user):
    user.prepare("take user id_rsa; lock id_rsa; set_ 'AddKeysToAgent yes'")
    user.connect(passphrase=SECRET)
    assert "accepted no key" in user.refusal()


@with_ssh
@pytest.mark.parametrize("prompt", ["Enter PIN for 'token': ", "Continue connecting (yes/no)? "])
def test_a_question_of_ssh_itself_does_not_get_the_password(user, prompt):
    """Without the mark of a server's prompt, the question looks as if `ssh` had asked it."""
    user.prepare(f"add user; {OLD_SSH}")
    with (server := Asking(prompt)).port(user) as user.port:
        assert prompt.strip() in user.refusal(password=SECRET)
    assert not any(server.answers)


def ssh_processes(folder):
    """The command line and environment of each `ssh` that has its temporary files there."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"{folder}/quorumvault-ssh-".encode() in (
                line := (process / "cmdline").read_bytes()
            ):
                found.append(line + (process / "environ").read_bytes())
    return found


@with_ssh
def test_the_password_is_in_no_command_line_environment_or_file(user, workdir, monkeypatch):
    monkeypatch.setattr(ssh_program.tempfile, "tempdir", str(workdir))
    user.prepare("add user")
    seen, server = [], Asking("Password:")
    server.at_a_prompt = lambda: seen.extend(
        [
            *ssh_processes(workdir),
            *(each.read_bytes() for each in workdir.rglob("*") if each.is_file()),
        ]
    )
    with server.port(user) as user.port:
        user.connect(password=SECRET)
        wait_until(lambda: not ssh_processes(workdir), "ssh has ended")
    assert any(b"SSH_ASKPASS=" in each for each in seen)
    assert not any(SECRET.encode() in each for each in seen)
    assert not [*workdir.glob("quorumvault-ssh-*")]


# ---------------------------------------------------------------- commands


@needs_root
@pytest.mark.sample(5)
@with_ssh
@pytest.mark.parametrize("change", ["chown 4321 config", "chown 4321 more", "chmod 666 config"])
@pytest.mark.parametrize(
    "line",
    [
        "ProxyCommand touch $PWD/ran",
        "Match exec 'touch $PWD/ran'",
        "KnownHostsCommand /bin/touch $PWD/ran",
        "ProxyJump 127.0.0.1:$P",
        "PKCS11Provider $PWD/library.so",
    ],
)
def test_root_runs_no_command_from_the_file_of_another_user(user, line, change):
    user.prepare(f"add user; set_ 'Include more'; touch more; {change}")
    user.connect()
    user.prepare(f'echo "{line}" >more')
    for options in ({}, {"ssh_config": str(user.folder / "config")}):
        assert re.search(f"{line.split()[0]} .* as that user", user.refusal(**options))
    assert not (user.folder / "ran").exists()


@needs_root
@pytest.mark.parametrize("user", ["built-in"], indirect=True)
@pytest.mark.parametrize("change", ["chown 4321 config", "chown 4321 more", "chmod 664 more"])
def test_without_ssh_no_proxy_runs_that_another_user_can_choose(user, change):
    user.prepare(f"""set_ 'Include more'; echo "ProxyCommand echo >$PWD/ran" >more; {change}""")
    assert "as that user" in user.refusal()
    assert not (user.folder / "ran").exists()


@pytest.mark.parametrize("name", ["a;touch ~/.ssh/ran", "a\nProxyCommand touch ~/.ssh/ran"])
def test_a_user_name_never_becomes_a_command(user, name):
    user.prepare("set_ 'ProxyCommand true %r'")
    assert "user name" in user.refusal(username=name)
    assert not (user.folder / "ran").exists()


# ---------------------------------------------------------------- errors

SFTP = "Subsystem sftp internal-sftp"
LASTING = {
    "no subsystem": ("did not start SFTP", []),
    "an old NAS": ("shares no algorithm", [SFTP, "HostKeyAlgorithms ssh-rsa"]),
    "no common cipher": ("shares no algorithm", [SFTP, "KexAlgorithms diffie-hellman-group1-sha1"]),
    "no such account": ("accepted no key", [SFTP, "AllowUsers nobody"]),
}


@pytest.mark.parametrize("case", LASTING)
def test_a_lasting_refusal_names_its_cause(user, case):
    cause, settings = LASTING[case]
    user.prepare("add user")
    with sshd_with(user, *settings) as user.port, pytest.raises(StorageDenied, match=cause):
        user.connect()


@with_ssh
def test_an_old_nas_can_be_allowed(user):
    user.prepare("add user; set_ 'HostKeyAlgorithms +ssh-rsa'")
    with sshd_with(user, *LASTING["an old NAS"][1]) as user.port:
        user.connect()


@with_ssh
@pytest.mark.parametrize(
    ("cause", "text"),
    [
        ("not found", "set_ 'ProxyCommand no-such-program'"),
        ("prohibited", 'set_ "ProxyCommand ssh $GATE -p $P -W 127.0.0.1:$C $U@127.0.0.1"'),
    ],
)
def test_a_proxy_that_fails_for_good_is_quoted(user, cause, text):
    gate = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
    user.prepare(f"add user; GATE='{gate}'; {text}")
    assert cause in user.refusal()


@pytest.mark.parametrize("fault", ["closed", "hangs up", "silent"])
def test_a_failure_of_the_network_is_temporary(user, fault):
    with listening(socket.socket.close if fault == "hangs up" else lambda _: None) as port:
        user.port = user.closed_port if fault == "closed" else port
        with pytest.raises(StorageUnreachable, match="Try again"):
            user.connect(timeout=1, banner_timeout=1)


@pytest.mark.parametrize("how", ["rejects", "hangs up", "says so"])
def test_a_limit_on_connections_is_named_as_one(user, how):
    def disconnect(*_):
        """As ProFTPD does with MaxClientsPerUser."""
        message = paramiko.Message()
        message.add_byte(paramiko.common.cMSG_DISCONNECT).add_int(11)
        message.add_string("Sorry, the maximum number of clients (1) for this user").add_string("")
        threading.current_thread()._send_message(message)
        return paramiko.AUTH_FAILED

    user.prepare("add user")
    (server := Asking()).check_auth_publickey = disconnect
    with server.port(user) if how == "says so" else listening(socket.socket.close) as port:
        user.port = user.closed_port if how == "rejects" else port
        with pytest.raises(StorageUnreachable, match="has a limit on connections"):
            user.connect()


@with_ssh
def test_a_jump_host_that_is_away_is_temporary(user):
    user.prepare("set_ 'Host 127.0.0.1' ProxyJump=gate 'Host gate' HostName=127.0.0.1 Port=$C")
    with pytest.raises(StorageUnreachable, match=r"Connection refused.*Try again"):
        user.connect()


@pytest.mark.parametrize(
    ("user", "line"),
    [
        *(("ssh", each) for each in ("ProxyCommand {}", "Match exec {}", "KnownHostsCommand {}")),
        ("built-in", "ProxyCommand {}"),
    ],
    indirect=["user"],
)
def test_a_command_that_hangs_ends_with_the_login(user, line, monkeypatch):
    monkeypatch.setattr(connect, "LOGIN_S", 2)
    os.mkfifo(user.folder / "alive")
    alive = os.open(user.folder / "alive", os.O_RDONLY | os.O_NONBLOCK)
    (hang := user.folder / "hang").write_text(
        f"#!/bin/sh\nexec /bin/sleep 100 3>{user.folder}/alive"
    )
    user.prepare(f"add user; chmod +x hang; set_ '{line.format(hang)}'")
    with open(alive, "rb", buffering=0) as pipe:  # noqa: PTH123 - a descriptor
        with pytest.raises(StorageUnreachable):
            user.connect(**({} if user.has_ssh else {"banner_timeout": 1}))
        wait_until(lambda: pipe.read() == b"", "the command has closed the pipe")


def test_the_time_limits_of_the_options_end_a_login_that_stalls(user):
    user.prepare("add user")
    ended, server = threading.Event(), Asking()
    server.check_auth_publickey = lambda *_: ended.wait(20) and paramiko.AUTH_FAILED
    with server.port(user) as user.port, pytest.raises(StorageUnreachable):
        user.connect(timeout=1, banner_timeout=1, auth_timeout=1)
    ended.set()


@with_ssh
def test_a_cut_behind_a_proxy_is_temporary_although_some_default_keys_do_not_exist(user):
    user.prepare("take user id_ed25519")
    server = Asking("Password:")
    server.at_a_prompt = lambda: threading.current_thread().sock.shutdown(socket.SHUT_RDWR)
    with server.port(user) as user.port:
        relay = "exec 3<>/dev/tcp/%h/%p; cat <&0 >&3 2>&- & exec cat <&3"
        (user.folder / "config").write_text(f"ProxyCommand bash -c '{relay}'")
        with pytest.raises(StorageUnreachable):
            user.connect(password=SECRET)
