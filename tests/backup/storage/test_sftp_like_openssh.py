"""With `ssh`, we get in where OpenSSH's `sftp` gets in, and refuse where it refuses.

Without `ssh` the result is the same, or a refusal that asks for OpenSSH.
"""

from __future__ import annotations

import pytest

from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.backup import ssh_user
from tests.support.backup.ssh_user import SECRET

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def sshd():
    with ssh_user.sshd_with_all_keys() as server:
        yield server


@pytest.fixture(scope="module")
def password_sshd():
    skip_unless_mounting_is_allowed()
    with ssh_user.sshd_with_password() as server:
        yield server


@pytest.fixture(scope="module")
def rclone(sshd):
    with ssh_user.rclone_like(sshd) as server:
        yield server


@pytest.fixture(params=["ssh", "built-in"])
def user(request, ground, sshd, monkeypatch):
    with ssh_user.new_user(ground, sshd, monkeypatch, has_ssh=request.param == "ssh") as made:
        yield made


def compare(user, expected, case, *, trusts_new_hosts=True, **options):
    refusal = user.refusal(**options)
    if user.has_ssh:
        assert user.sftp_gets_in(SECRET, trusts_new_hosts=trusts_new_hosts) == expected
    elif case in NEED_OPENSSH:
        assert "needs OpenSSH" in refusal
        assert "Install OpenSSH" in refusal
        return
    elif case in REFUSED_WITHOUT_OPENSSH:
        expected = False
    assert (not refusal) == expected, refusal


NEED_OPENSSH = {
    *("authority", "authority without port", "other authority", "revoked authority"),
    *("other principal", "token", "localhost", "command", "command differs", "revoked by a file"),
    *("other algorithm", "match another host", "match this host", "match tagged", "match network"),
    *("match not tagged", "match final", "variable", "other agent", "named certificate"),
    *("preferred", "network", "tagged", "jump", "jump in the system's file", "jump, changed key"),
    *("jump, unknown key", "authority, but no certificate", "password: command differs"),
    *("password: revoked by a file", "public half", "locked but in agent"),
}
REFUSED_WITHOUT_OPENSSH = {"changed and lax", "full agent and default"}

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
    "command": (True, STRICT + 'know $H host k; set_ "KnownHostsCommand /bin/cat $PWD/k"'),
    "command differs": (False, 'know $H other k; set_ "KnownHostsCommand /bin/cat $PWD/k"'),
    "revoked by a file": (False, 'know $H host; set_ "RevokedHostKeys $K/host.pub"'),
    "other algorithm": (False, "set_ 'HostKeyAlgorithms ecdsa-sha2-nistp521'"),
    "no known_hosts": (False, "set_ 'UserKnownHostsFile none'"),
    "match final": (False, "know nas other; set_ 'Match final all' 'HostKeyAlias nas'"),
}


@pytest.mark.sample(12)
@pytest.mark.parametrize("case", HOST_KEYS)
def test_host_keys(user, case):
    expected, text = HOST_KEYS[case]
    user.prepare(f"take user id_ed25519; {text}")
    compare(user, expected, case)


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


@pytest.mark.sample(10)
@pytest.mark.filterwarnings("ignore:unclosed <socket")  # paramiko's, for a dead agent
@pytest.mark.parametrize("case", LOGINS)
def test_keys(user, case):
    expected, text = LOGINS[case]
    user.prepare(text)
    compare(user, expected, case, passphrase=SECRET)


PASSWORDS = {
    "alone": (True, "know $H host"),
    "after other keys": (True, "know $H host; add 1 2"),
    "preferred": (True, "know $H host; add 1 2 3 4 5 6; set_ 'PreferredAuthentications password'"),
    "off": (False, "know $H host; set_ 'PasswordAuthentication no'"),
    "changed host key": (False, "know $H other"),
    "changed and lax": (False, LAX + "know $H other"),
    "authority, but no certificate": (False, 'know "@cert-authority $H" ca'),
    "password: command differs": (
        False,
        'know $H other k; set_ "KnownHostsCommand /bin/cat $PWD/k"',
    ),
    "password: revoked by a file": (False, 'know $H host; set_ "RevokedHostKeys $K/host.pub"'),
}


@pytest.mark.parametrize(
    "server", ["password_sshd", pytest.param("rclone", marks=pytest.mark.release)]
)
@pytest.mark.parametrize("case", PASSWORDS)
def test_passwords(user, request, server, case):
    (expected, text), user.port = PASSWORDS[case], request.getfixturevalue(server).port
    user.prepare(text)
    compare(user, expected, case, trusts_new_hosts=False, password=SECRET)


def test_an_ipv6_address_in_the_url(user, password_sshd):
    user.address = f"[::1]:{password_sshd.port}"
    user.prepare(f"{STRICT} know '{user.address}' host")
    compare(user, True, "", password=SECRET)


NAS = 'set_ "Host nas" "HostName 127.0.0.1" "Port $P" "User $U";'
GATE = """set_ "Host gate" "HostName 127.0.0.1" "Port $P" "User $U" "HostKeyAlias gate";
    set_ "UserKnownHostsFile $PWD/gates" "StrictHostKeyChecking ask";"""
JUMP = NAS + "set_ 'ProxyJump gate';" + GATE
ROUTES = {
    "network": (True, "set_ 'Match originalhost nas localnetwork 203.0.113.0/24' Port=$C;" + NAS),
    "tagged": (True, "set_ 'Match tagged work' 'User nobody';" + NAS),
    "comment with quotes": (True, NAS + """sed -i '/^User/s/$/ # the "backup" account/' config"""),
    "no proxy": (True, NAS + "set_ 'ProxyCommand none' 'Host n*' ProxyJump=127.0.0.1:$C"),
    "settings of others": (True, NAS + "set_ 'SendEnv LANG' 'Host lab' 'ProxyCommand false'"),
    "hardened": (True, NAS + "echo 'KexAlgorithms -ecdh-sha2-nistp256' >system"),
    "jump": (True, JUMP + "know gate host gates"),
    "jump, changed key": (False, JUMP + "know gate other gates"),
    "jump, unknown key": (False, JUMP),
    "jump in the system's file": (
        True,
        GATE + "know gate host gates; mv config system;" + NAS + "set_ 'ProxyJump gate'",
    ),
}


@pytest.mark.sample(10)
@pytest.mark.parametrize("case", ROUTES)
def test_routes(user, case):
    (expected, text), user.address = ROUTES[case], "nas"
    user.prepare(f"add user; {text}")
    compare(user, expected, case)
