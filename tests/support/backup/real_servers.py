"""Runs real storage servers on loopback, each with a folder of its own.

deploy/system-packages.sh installs them. Under root they run as the user daemon.
"""

from __future__ import annotations

import contextlib
import getpass
import json
import os
import pwd
import shutil
import signal
import socket
import subprocess
import tempfile
from base64 import b64encode
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from hashlib import md5, sha1
from pathlib import Path

import trustme
from botocore.exceptions import ClientError
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from quorumvault.backup.errors import StorageError
from quorumvault.storage.client import Storage
from tests.support.abilities import memory_folder
from tests.support.backup.storage_servers import (
    NO_TLS,
    PASSWORD,
    QUICK,
    S3_KEY,
    S3_SECRET,
    USER,
    make_bucket,
)
from tests.support.waiting import wait_until

INSTALLED = "/usr/local/lib/quorumvault-"
ACCOUNT = "daemon" if os.getuid() == 0 else getpass.getuser()
BUCKET = "phones"
HOST_KEY = Ed25519PrivateKey.generate()
"""All SSH servers have this key, because a later server may reuse the port of an earlier one."""


@dataclass
class Server:
    protocol: str
    home: Path
    port: int
    ca: str | None = None
    """The file of the authority, if the server speaks HTTPS."""

    @property
    def data(self) -> Path:
        return self.home / "data"

    def location(self, path: str, port: int = 0) -> tuple[str, dict[str, object]]:
        """Return a storage's URL and options. Give `port` to connect through a proxy there."""
        host = f"127.0.0.1:{port or self.port}"
        if self.protocol == "webdav":
            return f"webdav://{host}/{path}", {"username": USER, "password": PASSWORD, **NO_TLS}
        if self.protocol == "sftp":
            login = {"key_filename": str(self.home / "user"), "look_for_keys": False}
            return f"sftp://{ACCOUNT}@{host}{self.data}/{path}", {**login, "allow_agent": False}
        return f"s3://{BUCKET}/{path}", {
            "endpoint_url": f"{'https' if self.ca else 'http'}://{host}",
            "key": S3_KEY,
            "secret": S3_SECRET,
            "client_kwargs": {"region_name": "us-east-1", "verify": self.ca},
        }

    def storage(self, path: str, port: int = 0, retries=QUICK) -> Storage:
        return Storage(*self.location(path, port), retries=retries)

    def write(self, name: str, text: str) -> str:
        (self.home / name).write_text(text)
        (self.home / name).chmod(0o600)
        return str(self.home / name)

    def passwords(self) -> str:
        digest = b64encode(sha1(PASSWORD.encode(), usedforsecurity=False).digest()).decode()
        return self.write("passwords", f"{USER}:{{SHA}}{digest}\n")


def _apache(server: Server, _: Callable[[], int], login: str = "basic") -> list[str]:
    modules = f"mpm_event authn_core authn_file authz_core authz_user auth_{login} dir dav dav_fs"
    passwords = server.passwords()
    if login == "digest":
        digest = md5(f"{USER}:backups:{PASSWORD}".encode(), usedforsecurity=False).hexdigest()
        passwords = server.write("passwords", f"{USER}:backups:{digest}\n")
    loads = (f"LoadModule {m}_module /usr/lib/apache2/modules/mod_{m}.so" for m in modules.split())
    settings = f"""
        ServerName localhost
        Listen 127.0.0.1:{server.port}
        PidFile pid
        ErrorLog log
        DocumentRoot {server.data}
        DavLockDB {server.home}/locks
        <Directory {server.data}>
            Dav On
            AuthType {login}
            AuthName backups
            AuthUserFile {passwords}
            Require valid-user
        </Directory>
    """
    file = server.write("apache.conf", "\n".join([*loads, settings]))
    return ["/usr/sbin/apache2", "-d", str(server.home), "-f", file, "-DFOREGROUND"]


def _nginx(server: Server, _: Callable[[], int]) -> list[str]:
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    settings = f"""
        load_module {INSTALLED}nginx/usr/lib/nginx/modules/ngx_http_dav_ext_module.so;
        daemon off;
        pid pid;
        events {{}}
        http {{
            access_log off;
            {" ".join(f"{kind}_temp_path {kind};" for kind in kinds)}
            server {{
                listen 127.0.0.1:{server.port};
                root {server.data};
                auth_basic backups;
                auth_basic_user_file {server.passwords()};
                dav_methods PUT DELETE MKCOL;
                dav_ext_methods PROPFIND OPTIONS;
                client_max_body_size 0;
            }}
        }}
    """
    file = server.write("nginx.conf", settings)
    return [f"{INSTALLED}nginx/usr/sbin/nginx", "-p", str(server.home), "-e", "log", "-c", file]


def openssh(server: Server, _: Callable[[], int], first_settings: str = "") -> list[str]:
    for name, key in (("host", HOST_KEY), ("user", Ed25519PrivateKey.generate())):
        text = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.OpenSSH,
            serialization.NoEncryption(),
        )
        server.write(name, text.decode())
    public = key.public_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    settings = f"""
        {first_settings}
        ListenAddress 127.0.0.1:{server.port}
        HostKey {server.home}/host
        AuthorizedKeysFile {server.write("authorized", public.decode())}
        PidFile none
        StrictModes no
        PasswordAuthentication no
        AllowTcpForwarding local
        PermitOpen 127.0.0.1:{server.port}
        PerSourcePenalties no
        Subsystem sftp internal-sftp -d {server.data}
        ForceCommand internal-sftp -d {server.data}
    """
    return [f"{INSTALLED}openssh/bin/sshd", "-D", "-e", "-f", server.write("sshd.conf", settings)]


def _rclone(server: Server, _: Callable[[], int]) -> list[str]:
    login = [f"--user={USER}", f"--pass={PASSWORD}"]
    if server.protocol == "s3":
        login = [f"--auth-key={S3_KEY},{S3_SECRET}"]
    serve = ["serve", server.protocol, str(server.data), f"--addr=127.0.0.1:{server.port}"]
    return [f"{INSTALLED}rclone/bin/rclone", *serve, *login]


def _rclone_with_tls(server: Server, free_port: Callable[[], int]) -> list[str]:
    authority = trustme.CA()
    issued = authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem
    server.ca = server.write("ca.pem", authority.cert_pem.bytes().decode())
    file = server.write("server.pem", issued.bytes().decode())
    return [*_rclone(server, free_port), f"--cert={file}", f"--key={file}"]


def _seaweedfs(server: Server, free_port: Callable[[], int]) -> list[str]:
    identity = {
        "name": USER,
        "credentials": [{"accessKey": S3_KEY, "secretKey": S3_SECRET}],
        "actions": ["Admin", "Read", "Write", "List"],
    }
    parts = ("master", "volume", "filer")
    return [
        f"{INSTALLED}seaweedfs/bin/weed",
        f"-logdir={server.home}",
        "server",
        f"-dir={server.data}",
        "-ip=127.0.0.1",
        "-ip.bind=127.0.0.1",
        "-master.telemetry=false",
        "-master.volumeSizeLimitMB=256",
        "-volume.max=50",
        "-volume.minFreeSpace=0",
        *(f"-{part}.port{kind}={free_port()}" for part in parts for kind in ("", ".grpc")),
        "-filer",
        f"-filer.localSocket={server.home}/filer.sock",
        f"-{server.protocol}",
        f"-{server.protocol}.port={server.port}",
        f"-s3.port.grpc={free_port()}",
        "-s3.port.iceberg=0",
        f"-s3.localSocket={server.home}/s3.sock",
        f"-s3.config={server.write('s3.json', json.dumps({'identities': [identity]}))}",
    ]


SERVERS = {
    "apache": ("webdav", _apache),
    "apache_digest": ("webdav", partial(_apache, login="digest")),
    "nginx": ("webdav", _nginx),
    "openssh": ("sftp", openssh),
    "rclone_s3": ("s3", _rclone),
    "rclone_s3_tls": ("s3", _rclone_with_tls),
    "rclone_webdav": ("webdav", _rclone),
    "seaweedfs_s3": ("s3", _seaweedfs),
    "seaweedfs_webdav": ("webdav", _seaweedfs),
}


@contextlib.contextmanager
def running(name: str, configure=None) -> Iterator[Server]:
    """Run one of `SERVERS`; `configure` replaces the function that returns its command."""
    protocol, configure = SERVERS[name][0], configure or SERVERS[name][1]
    with tempfile.TemporaryDirectory(dir=memory_folder()) as home:
        with contextlib.ExitStack() as reserved:

            def free_port() -> int:
                listener = reserved.enter_context(socket.create_server(("127.0.0.1", 0)))
                return listener.getsockname()[1]

            server = Server(protocol, Path(home), free_port())
            server.data.mkdir()
            command = configure(server, free_port)
        process = _start(command, server.home)
        try:
            wait_until(lambda: _is_ready(server, process), f"{name} stores an object", 120)
            yield server
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def _start(command: list[str], home: Path) -> subprocess.Popen:
    assert shutil.which(command[0]), f"{command[0]} is missing: deploy/system-packages.sh --release"
    account = pwd.getpwnam(ACCOUNT)
    for path in (home, *home.iterdir()):
        os.chown(path, account.pw_uid, account.pw_gid)
    as_account = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
    with (home / "output").open("wb") as output:
        return subprocess.Popen(
            command,
            cwd=home,
            env={"HOME": str(home), "TMPDIR": str(home), "PATH": os.defpath},
            stdout=output,
            stderr=output,
            start_new_session=True,
            **(as_account if os.getuid() == 0 else {}),
        )


def _is_ready(server: Server, process: subprocess.Popen) -> bool:
    assert process.poll() is None, (server.home / "output").read_text()
    with contextlib.suppress(OSError, StorageError):
        socket.create_connection(("127.0.0.1", server.port)).close()
        if server.protocol == "s3":
            with contextlib.suppress(ClientError):  # it exists already
                make_bucket(server.location("")[1]["endpoint_url"], BUCKET, server.ca)
        with server.storage("ready") as storage:
            # The first upload makes a new SeaweedFS create its volumes. It blocks the second
            # upload until all of them exist, which takes about 20 s.
            for name in ("first", "second"):
                storage.put(name, bytes(100_000))
        return True
    return False
