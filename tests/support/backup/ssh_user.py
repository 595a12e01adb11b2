"""A user with an empty `~/.ssh`, and the SSH servers on loopback that the user logs in to.

Each case of a test is a shell script that fills `~/.ssh`. `$K` is the folder with all keys, `$P`
the server's port, `$H` its name in `known_hosts`, `$U` the account, and `$C` a closed port.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import shutil
import socket
import subprocess
import threading

import paramiko
from cryptography.hazmat.primitives import serialization

from quorumvault.backup.errors import StorageDenied, StorageError, StorageUnreachable
from quorumvault.storage import ssh_config
from quorumvault.storage.client import Storage
from tests.support.backup.real_servers import ACCOUNT, INSTALLED, openssh, running

PROGRAMS = f"{INSTALLED}openssh/bin"
SECRET = "cobalt-ferry"
FUNCTIONS = f"""
    PATH={PROGRAMS}:{os.defpath}
    set_() {{ printf '%s\\n' "$@" >>config; }}
    know() {{ echo "$1 $(cat $K/$2.pub)" >>"${{3:-known_hosts}}"; }}
    take() {{ cp $K/$1 "${{2:-$1}}"; }}
    lock() {{ ssh-keygen -q -p -a1 -N {SECRET} -f "$@"; }}
    add() {{ for key; do ssh-add -q - <$K/$key; done; }}
    program() {{ mkdir -p ~/bin; printf '#!/bin/bash\\n%s\\n' "$2" >~/bin/$1; chmod +x ~/bin/$1; }}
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


def sshd_with_all_keys():
    """OpenSSH's server, with three host keys and a certificate."""

    def configure(server, free_port):
        settings = f"""
            HostKey {server.home}/host_rsa
            HostKey {server.home}/host_ecdsa
            HostCertificate {server.home}/host-cert.pub
            TrustedUserCAKeys {server.home}/ca.pub
        """
        command = openssh(server, free_port, settings)
        script(KEYS, server.home)
        key = serialization.load_ssh_private_key((server.home / "user").read_bytes(), None)
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        server.write("pkcs8", key.private_bytes(*form, serialization.NoEncryption()).decode())
        return command

    return running("openssh", configure)


def with_a_shell(file, hashed="x"):
    """The start of a command in which the account has a shell. `file` replaces /etc/passwd."""
    account = pwd.getpwnam(ACCOUNT)
    file.write_text(f"{ACCOUNT}:{hashed}:{account.pw_uid}:{account.pw_gid}::/:/bin/sh\n")
    bind = f'mount --bind {file} /etc/passwd && exec "$@"'
    unshare = ["/usr/bin/unshare", "--map-current-user", "--keep-caps", "--mount"]
    return [*unshare, "/bin/sh", "-c", f"PATH={os.defpath}; {bind}", "sh"]


def sshd_with_password():
    """Run OpenSSH's server without a certificate, and with the user's password set to `SECRET`."""

    def configure(server, free_port):
        settings = f"PasswordAuthentication yes\nListenAddress [::1]:{server.port}"
        command = openssh(server, free_port, settings)
        hashed = subprocess.check_output(
            ["/usr/bin/openssl", "passwd", "-6", SECRET], text=True
        ).strip()
        return [*with_a_shell(server.home / "passwd", hashed), *command]

    return running("openssh", configure)


def rclone_like(sshd):
    """Run rclone's SFTP server with the same keys and password as `sshd`."""

    def configure(server, _):
        for name in ("host", "user", "authorized"):
            shutil.copy(sshd.home / name, server.home)
        serve = ["serve", "sftp", str(server.data), f"--addr=127.0.0.1:{server.port}", "--key=host"]
        login = ["--authorized-keys=authorized", f"--user={ACCOUNT}", f"--pass={SECRET}"]
        return [f"{INSTALLED}rclone/bin/rclone", *serve, *login]

    return running("openssh", configure)


@contextlib.contextmanager
def listening(serve):
    """Listen on a loopback port, and pass each connection to `serve`."""

    def accept():
        with contextlib.suppress(OSError):
            while True:
                serve(connections.enter_context(listener.accept()[0]))

    with contextlib.ExitStack() as connections, socket.create_server(("127.0.0.1", 0)) as listener:
        (thread := threading.Thread(target=accept)).start()
        try:
            yield listener.getsockname()[1]
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def sshd_with(user, *settings, has_shell=False):
    """OpenSSH's server with other settings, started for each connection."""
    lines = [*settings, f"HostKey {user.keys}/host_rsa", "StrictModes no"]
    lines.append(f"AuthorizedKeysFile {user.keys}/authorized")
    (file := user.folder.parent / "sshd.conf").write_text("\n".join(lines))
    account = pwd.getpwnam(ACCOUNT)
    wrapper = with_a_shell(user.folder.parent / "passwd") if has_shell else []

    def serve(connection):
        command = [*wrapper, f"{PROGRAMS}/sshd", "-i", "-e", "-f", file]
        ends = dict.fromkeys(("stdin", "stdout"), connection.fileno())
        subprocess.run(command, **ends, user=None if os.getuid() else account.pw_uid, check=False)
        connection.close()

    return listening(serve)


class Asking(paramiko.ServerInterface):
    """An SSH server that demands a key and then prompts for answers, as sshd does through PAM."""

    def __init__(self, *prompts):
        self.all_prompts, self.answers, self.users = prompts, [], set()
        self.at_a_prompt = lambda: None

    @contextlib.contextmanager
    def port(self, user):
        def serve(connection):
            self.prompts, self.method = [*self.all_prompts], "publickey"
            transport = paramiko.Transport(connection)
            transport.add_server_key(paramiko.PKey.from_path(user.keys / "host_ecdsa"))
            transport.set_subsystem_handler("sftp", paramiko.SFTPServer)
            transport.start_server(threading.Event(), self)

        with listening(serve) as port:
            yield port

    def get_allowed_auths(self, _user):
        return self.method

    def check_auth_publickey(self, user, _key):
        self.users.add(user)
        self.method = "keyboard-interactive"
        return paramiko.AUTH_PARTIALLY_SUCCESSFUL

    def check_auth_interactive(self, *_):
        return paramiko.InteractiveQuery("", "", (self.prompts.pop(0), False))

    def check_auth_interactive_response(self, responses):
        self.answers += responses
        self.at_a_prompt()
        if responses != [SECRET]:
            return paramiko.AUTH_FAILED
        return self.check_auth_interactive() if self.prompts else paramiko.AUTH_SUCCESSFUL

    def check_channel_request(self, *_):
        return paramiko.OPEN_SUCCEEDED


class User:
    def __init__(self, home, sshd, closed_port, *, has_ssh):
        self.closed_port = closed_port
        self.folder, self.port, self.keys = home / ".ssh", sshd.port, sshd.home
        self.folder.mkdir()
        self.remembered = home / "state/quorumvault/known_hosts"
        self.has_ssh = has_ssh
        self.address = ""

    def prepare(self, text):
        variables = {"K": str(self.keys), "P": str(self.port), "H": f"[127.0.0.1]:{self.port}"}
        script(
            f"touch config; {text}", self.folder, U=ACCOUNT, C=str(self.closed_port), **variables
        )

    def location(self, **options):
        account = {} if self.address == "nas" else {"username": ACCOUNT}
        return f"sftp://{self._address()}/x", account | options

    def connect(self, **options):
        with Storage(*self.location(**options)):
            pass

    def refusal(self, **options):
        """Return why the login fails, or "". The error must not blame the network."""
        try:
            self.connect(**options)
        except StorageUnreachable:
            raise
        except StorageError as error:
            refusal = error
        else:
            return ""
        # A subclass would change the command's JSON output, which has the class's name.
        assert type(refusal) in {StorageError, StorageDenied}
        return str(refusal)

    def _address(self):
        return self.address or f"127.0.0.1:{self.port}"

    def sftp_gets_in(self, *arguments, trusts_new_hosts=True):
        """Whether OpenSSH's `sftp` can log in. It ignores $HOME, so its paths are passed to it."""
        config = (self.folder / "config").read_text() + f"Host *\nInclude {self.folder}/system\n"
        if "IdentityFile" not in config:
            config += "".join(
                f"IdentityFile ~/.ssh/id_{each}\n" for each in ("rsa", "ecdsa", "ed25519")
            )
        config += "UserKnownHostsFile ~/.ssh/known_hosts ~/.ssh/known_hosts2\n"
        config += "StrictHostKeyChecking accept-new\n" * trusts_new_hosts
        config += "NumberOfPasswordPrompts 1\n" + f"User {ACCOUNT}\n"
        (self.folder / "full").write_text(config.replace("~", str(self.folder.parent)))
        (ask := self.folder / "ask").write_text(
            f"#!/bin/sh\ncase $1 in *yes/no*) echo no;; *) echo {SECRET};; esac"
        )
        ask.chmod(0o700)
        command = [f"{PROGRAMS}/sftp", "-S", "ssh", "-F", self.folder / "full", *arguments]
        host, _, port = self._address().rpartition(":")
        command += ["-P", port, host] if host else [port]
        environment = os.environ | {"SSH_ASKPASS": str(ask), "SSH_ASKPASS_REQUIRE": "force"}
        environment["PATH"] = f"{self.folder.parent}/bin:{PROGRAMS}:{os.defpath}"
        return not subprocess.run(command, input=b"", env=environment, check=False).returncode


@contextlib.contextmanager
def new_user(home, sshd, monkeypatch, *, has_ssh):
    """The user, with an empty agent, on a device with or without the program `ssh`."""
    for name, path in {
        "HOME": home,
        "XDG_STATE_HOME": home / "state",
        "SSH_AUTH_SOCK": home / "agent",
        "PATH": f"{home}/bin:{PROGRAMS}:{os.defpath}" if has_ssh else home,
    }.items():
        monkeypatch.setenv(name, str(path))
    monkeypatch.setattr(ssh_config, "SYSTEM_CONFIG", str(home / ".ssh/system"))
    command = [f"{PROGRAMS}/ssh-agent", "-D", "-a", home / "agent"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        process.stdout.readline()  # wait until the agent listens
        try:
            yield User(home, sshd, closed.getsockname()[1], has_ssh=has_ssh)
        finally:
            process.kill()
