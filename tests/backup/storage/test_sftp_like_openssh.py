"""We get in where OpenSSH's `sftp` gets in, and refuse where it refuses.

Each case is a shell script that fills an empty `~/.ssh`; `$K` is the folder with all keys. The
server is OpenSSH's. For passwords it is rclone's, because sshd checks those of the system.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
import subprocess
import threading

import paramiko
import pytest

from quorumvault.backup.errors import StorageDenied, StorageError
from quorumvault.backup.storage import Storage, ssh_config
from tests.support.abilities import needs_root
from tests.support.backup.real_servers import ACCOUNT, INSTALLED, openssh, running

pytestmark = pytest.mark.slow

PROGRAMS = f"{INSTALLED}openssh/bin"
SECRET = "cobalt-ferry"
FUNCTIONS = f"""
    PATH={PROGRAMS}:$PATH
    set_() {{ printf '%s\\n' "$@" >>config; }}
    know() {{ echo "$1 $(cat $K/$2.pub)" >>"${{3:-known_hosts}}"; }}
    take() {{ cp $K/$1 "${{2:-$1}}"; }}
    lock() {{ ssh-keygen -q -p -a1 -N {SECRET} -f "$@"; }}
    add() {{ for key; do ssh-add -q - <$K/$key; done; }}
    sign() {{ take ca; take $1.pub; ssh-keygen -q -s ca -I test -n {ACCOUNT} "${{@:2}}" $1.pub; }}
"""
KEYS = """
    for name in ca other 1 2 3 4 5 6; do ssh-keygen -q -N '' -t ed25519 -f $name; done
    for name in rsa host_rsa other_rsa; do ssh-keygen -q -N '' -t rsa -b 2048 -f $name; done
    for name in ecdsa host_ecdsa; do ssh-keygen -q -N '' -t ecdsa -f $name; done
    for name in host user; do ssh-keygen -y -f $name >$name.pub; done
    ssh-keygen -q -s ca -h -I host -n 127.0.0.1 host.pub
    cat user.pub rsa.pub ecdsa.pub >authorized
"""


def script(text, folder, **variables):
    command = ["/bin/bash", "-ec", FUNCTIONS + text]
    subprocess.run(command, cwd=folder, env=os.environ | variables, check=True, umask=0o077)


@pytest.fixture(scope="module")
def sshd():
    def configure(server, free_port):
        settings = f"""
            HostKey {server.home}/host_rsa
            HostKey {server.home}/host_ecdsa
            HostCertificate {server.home}/host-cert.pub
            TrustedUserCAKeys {server.home}/ca.pub
        """
        command = openssh(server, free_port, settings)
        script(KEYS, server.home)
        return command

    with running("openssh", configure) as server:
        yield server


@pytest.fixture(scope="module")
def rclone(sshd):
    def configure(server, _):
        for name in ("host", "user", "authorized"):
            shutil.copy(sshd.home / name, server.home)
        serve = ["serve", "sftp", str(server.data), f"--addr=127.0.0.1:{server.port}", "--key=host"]
        login = ["--authorized-keys=authorized", f"--user={ACCOUNT}", f"--pass={SECRET}"]
        return [f"{INSTALLED}rclone/bin/rclone", *serve, *login]

    with running("openssh", configure) as server:
        yield server


class User:
    def __init__(self, home, sshd):
        self.folder, self.port, self.keys = home / ".ssh", sshd.port, sshd.home
        self.folder.mkdir()
        self.remembered = home / "state/quorumvault/known_hosts"

    def prepare(self, text):
        script(f"touch config; {text}", self.folder, K=str(self.keys), H=f"[127.0.0.1]:{self.port}")

    def connect(self, **options):
        Storage(f"sftp://127.0.0.1:{self.port}/x", {"username": ACCOUNT} | options).close()

    def we_get_in(self, **options):
        with contextlib.suppress(StorageDenied):
            self.connect(**options)
            return True
        return False

    def sftp_gets_in(self, secret=""):
        """OpenSSH ignores $HOME, so its defaults are spelled out for this home."""
        config = (self.folder / "config").read_text() + "Host *\n"
        if "IdentityFile" not in config:
            config += "".join(
                f"IdentityFile ~/.ssh/id_{each}\n" for each in ("rsa", "ecdsa", "ed25519")
            )
        config += "UserKnownHostsFile ~/.ssh/known_hosts ~/.ssh/known_hosts2\n"
        config += "StrictHostKeyChecking accept-new\nNumberOfPasswordPrompts 1\n"
        (self.folder / "full").write_text(config.replace("~", str(self.folder.parent)))
        (ask := self.folder / "ask").write_text(f"#!/bin/sh\necho {secret}")
        ask.chmod(0o700)
        command = [f"{PROGRAMS}/sftp", "-S", f"{PROGRAMS}/ssh", "-F", self.folder / "full"]
        command += ["-P", str(self.port), f"{ACCOUNT}@127.0.0.1"]
        environment = os.environ | {"SSH_ASKPASS": str(ask), "SSH_ASKPASS_REQUIRE": "force"}
        return not subprocess.run(command, input=b"", env=environment, check=False).returncode


@pytest.fixture
def user(ground, sshd, monkeypatch):
    agent = ground / "agent"
    for name, path in {
        "HOME": ground,
        "XDG_STATE_HOME": ground / "state",
        "SSH_AUTH_SOCK": agent,
    }.items():
        monkeypatch.setenv(name, str(path))
    monkeypatch.setattr(ssh_config, "SYSTEM_CONFIG", str(ground / ".ssh/system"))
    command = [f"{PROGRAMS}/ssh-agent", "-D", "-a", agent]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        process.stdout.readline()  # it listens now
        yield User(ground, sshd)
        process.kill()


STRICT = "set_ 'StrictHostKeyChecking yes';"
LAX = "set_ 'StrictHostKeyChecking no';"
HOST_KEYS = {
    "unknown": (True, ""),
    "unknown and strict": (False, STRICT),
    "known": (True, STRICT + "know $H host"),
    "changed": (False, "know $H other"),
    "changed and lax": (True, LAX + "know $H other"),
    "changed to another type": (False, "ssh-keygen -qN '' -t ecdsa -b 384 -f k; K=. know $H k"),
    "only rsa": (True, STRICT + "know $H host_rsa"),
    "only ecdsa": (True, STRICT + "know $H host_ecdsa"),
    "old and new": (True, STRICT + "know $H other; know $H host"),
    "hashed": (True, STRICT + "know $H host; ssh-keygen -Hf known_hosts"),
    "hashed and changed": (False, "know $H other; ssh-keygen -Hf known_hosts"),
    "list": (True, STRICT + "know nas,$H host"),
    "pattern": (False, "know '[127.0.0.?]:*' other"),
    "negated": (True, 'know "*,!$H" other'),
    "without port": (True, STRICT + "know 127.0.0.1 host"),
    "another at port 22": (True, "know 127.0.0.1 other"),
    "junk": (True, STRICT + r"printf '# a\n\n\xff x\n|1|a b AAAAc\n' >known_hosts; know $H host"),
    "crlf": (False, r"know $H other; sed -i 's/$/\r/' known_hosts"),
    "commented out": (True, 'know "# $H" other'),
    "revoked": (False, "know $H host; know '@revoked *' host"),
    "authority": (True, STRICT + "know '@cert-authority *' ca"),
    "authority without port": (True, STRICT + "know '@cert-authority 127.0.0.1' ca"),
    "other authority": (False, STRICT + "know '@cert-authority *' other"),
    "revoked authority": (False, STRICT + "know '@cert-authority *' ca; know '@revoked *' ca"),
    "other principal": (False, STRICT + "know '@cert-authority *' ca; set_ 'HostKeyAlias nas'"),
    "alias": (True, STRICT + "know nas host; know $H other; set_ 'HostKeyAlias nas'"),
    "second file": (False, "know $H other known_hosts2"),
    "named file": (False, """know $H other 'a b'; set_ 'UserKnownHostsFile "~/.ssh/a b"'"""),
    "token": (False, "know $H other 127.0.0.1; set_ 'UserKnownHostsFile ~/x ~/.ssh/%h'"),
    "global file": (False, 'know $H other all; set_ "GlobalKnownHostsFile $PWD/all"'),
    "no file": (True, "know $H other; set_ 'UserKnownHostsFile /dev/null'"),
    "localhost": (True, "know $H other; set_ 'NoHostAuthenticationForLocalhost yes'"),
    "match another host": (True, "set_ 'Match Host lab';" + STRICT),
    "match this host": (True, "know $H other; set_ 'Match Host lab,127.*';" + LAX),
    "match tagged": (False, "know $H other; set_ 'Match tagged lab';" + LAX),
    "match not tagged": (False, "set_ 'Match !tagged lab';" + STRICT),
    "match network": (False, "know $H other; set_ 'Match localnetwork 203.0.113.0/24';" + LAX),
    "included for another host": (
        False,
        "know $H other; set_ 'Host *';" + LAX + 'mv config lab; set_ "Host lab" "Include $PWD/lab"',
    ),
    "match final": (False, "know nas other; set_ 'Match final all' 'HostKeyAlias nas'"),
}


@pytest.mark.sample(10)
@pytest.mark.parametrize("case", HOST_KEYS)
def test_host_keys(user, case):
    expected, text = HOST_KEYS[case]
    user.prepare(f"take user id_ed25519; {text}")
    assert (user.we_get_in(), user.sftp_gets_in()) == (expected, expected)


ONLY = "set_ 'IdentitiesOnly yes' 'IdentityFile ~/.ssh/k';"
LOGINS = {
    "no key": (False, ""),
    "rsa": (True, "take rsa id_rsa"),
    "ecdsa": (True, "take ecdsa id_ecdsa"),
    "second default": (True, "take other_rsa id_rsa; take user id_ed25519"),
    "misnamed": (True, "take user id_rsa"),
    "damaged default": (True, "echo junk >id_rsa; take user id_ed25519"),
    "sixth file": (True, 'for k in 1 2 3 4 5 user; do take $k; set_ "IdentityFile $PWD/$k"; done'),
    "variable": (True, "take user; set_ 'IdentityFile ${HOME}/.ssh/user'"),
    "passphrase": (True, ONLY + "take user k; lock k"),
    "wrong passphrase": (False, ONLY + "take user k; lock k -N another"),
    "gcm": (True, ONLY + "take user k; lock k -Z aes256-gcm@openssh.com"),
    "wrong passphrase for gcm": (
        True,
        "take rsa id_rsa; lock id_rsa -N another -Z aes256-gcm@openssh.com; take user id_ed25519",
    ),
    "pem": (True, ONLY + "take rsa k; lock k -m PEM"),
    "pkcs8": (True, ONLY + "take ecdsa k; lock k -m PKCS8"),
    "agent": (True, "add 1 2 rsa"),
    "full agent": (False, "add 1 2 3 4 5 6 user"),
    "full agent and default": (True, "add 1 2 3 4 5 6 user; take user.pub id_ed25519.pub"),
    "public half": (True, ONLY + "add 1 2 3 4 5 6 user; take user.pub k"),
    "locked but in agent": (True, ONLY + "add user; take user k; lock k -N another"),
    "only another key": (False, ONLY + "add user; take user id_ed25519; take other k"),
    "no agent": (False, "add user; set_ 'IdentityAgent none'"),
    "other agent": (True, "add user; mv ../agent .; set_ 'IdentityAgent ~/.ssh/agent'"),
    "dead agent": (True, "rm ../agent; take user id_ed25519"),
    "certificate": (True, ONLY + "take other_rsa k; sign other_rsa; mv *-cert.pub k-cert.pub"),
    "named certificate": (True, "add 1; sign 1; set_ 'CertificateFile ~/.ssh/1-cert.pub'"),
    "certificate in agent": (True, "take 1; sign 1; ssh-add -q 1"),
    "expired certificate": (False, "take 1; sign 1 -V -2d:-1d; ssh-add -q 1"),
    "expired beside key": (True, ONLY + "take user k; sign user -V -2d:-1d; mv *t.pub k-cert.pub"),
    "keys off": (False, "add user; set_ 'PubkeyAuthentication no'"),
}


@pytest.mark.sample(8)
@pytest.mark.parametrize("case", LOGINS)
def test_keys(user, case):
    expected, text = LOGINS[case]
    user.prepare(text)
    assert (user.we_get_in(passphrase=SECRET), user.sftp_gets_in(SECRET)) == (expected, expected)


PASSWORDS = {
    "alone": (True, ""),
    "after other keys": (True, "add 1 2"),
    "preferred": (True, "add 1 2 3 4 5 6 other; set_ 'PreferredAuthentications password'"),
    "off": (False, "set_ 'PasswordAuthentication no'"),
    "changed host key": (False, "know $H other"),
    "changed and lax": (False, LAX + "know $H other"),
}


@pytest.mark.parametrize("case", PASSWORDS)
def test_passwords(user, rclone, case):
    (expected, text), user.port = PASSWORDS[case], rclone.port
    user.prepare(text)
    assert (user.we_get_in(password=SECRET), user.sftp_gets_in(SECRET)) == (expected, expected)


class KeyThenPrompt(paramiko.ServerInterface):
    """Asks as sshd does through PAM, which only root can run."""

    method = "publickey"

    def get_allowed_auths(self, _user):
        return self.method

    def check_auth_publickey(self, *_):
        self.method = "keyboard-interactive"
        return paramiko.AUTH_PARTIALLY_SUCCESSFUL

    def check_auth_interactive(self, *_):
        return paramiko.InteractiveQuery("", "", ("Password:", False))

    def check_auth_interactive_response(self, responses):
        return paramiko.AUTH_SUCCESSFUL if responses == [SECRET] else paramiko.AUTH_FAILED

    def check_channel_request(self, *_):
        return paramiko.OPEN_SUCCEEDED


@pytest.mark.parametrize("password", [SECRET, "wrong", None])
def test_a_server_can_require_a_key_and_then_prompt_for_the_password(user, password):
    user.prepare("add user")
    ours, theirs = socket.socketpair()
    with ours, theirs, paramiko.Transport(theirs) as server:
        server.add_server_key(paramiko.PKey.from_path(user.keys / "host_ecdsa"))
        server.set_subsystem_handler("sftp", paramiko.SFTPServer)
        server.start_server(threading.Event(), KeyThenPrompt())
        assert user.we_get_in(sock=ours, password=password) == (password == SECRET)


@pytest.mark.parametrize("remedy", ["the advice", "known_hosts"])
def test_a_key_is_remembered_at_its_first_use_but_not_for_ssh(user, remedy):
    user.prepare("add user")
    user.connect()
    user.connect()
    assert user.remembered.read_text().split()[1:] == (user.keys / "host.pub").read_text().split()
    assert not (user.folder / "known_hosts").exists()
    user.prepare(f"rm {user.remembered}; know $H other {user.remembered}")
    with pytest.raises(StorageDenied, match=r"host key .*SHA256:.* line 1") as refused:
        user.connect()
    advice = str(refused.value).rpartition(": ")[2]
    user.prepare(advice if remedy == "the advice" else "know $H host")
    user.connect()


def test_a_key_that_cannot_be_saved_holds_for_this_process_with_a_warning(user, caplog):
    user.prepare("add user; touch ../state")
    user.connect()
    user.connect()
    assert caplog.text.count("cannot be saved") == 1


def test_the_settings_of_the_system_apply_after_those_of_the_user(user):
    user.prepare(f"add user; {STRICT} mv config more; echo 'Include more' >system")
    assert not user.we_get_in()
    user.prepare(LAX)
    assert user.we_get_in()


@needs_root
@pytest.mark.parametrize("owned", ["config", "more"])
@pytest.mark.parametrize(
    "line", ["ProxyCommand touch $PWD/ran", "Match exec 'touch $PWD/ran'", "ProxyJump 127.0.0.1:$P"]
)
def test_root_runs_no_command_from_the_file_of_another_user(user, line, owned):
    user.prepare(f"add user; set_ 'Include more'; touch more; chown 4321 {owned}")
    user.connect()
    user.prepare(f'P={user.port}; echo "{line}" >more')
    for options in ({}, {"ssh_config": str(user.folder / "config")}):
        with pytest.raises(StorageDenied, match="as that user"):
            user.connect(**options)
    assert not (user.folder / "ran").exists()


@pytest.mark.parametrize("name", ["a;touch ~/.ssh/ran", "a\nProxyCommand touch ~/.ssh/ran"])
def test_a_user_name_never_becomes_a_command(user, name):
    user.prepare("set_ 'ProxyCommand true %r'")
    with pytest.raises(StorageError, match="user name"):
        user.connect(username=name)
    assert not (user.folder / "ran").exists()
