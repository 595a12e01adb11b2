"""rclone as a storage server on loopback, and a link that makes the server slow or distant."""

from __future__ import annotations

import asyncio
import contextlib
import multiprocessing
import socket
import subprocess
import time
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

HOST: Final = "127.0.0.1"
LOGIN: Final = "bench"
"""The user, the S3 access key and its secret."""
BUFFER_S: Final = 0.05
"""How far a sender may be ahead of the link."""
SEGMENT_S: Final = 0.01
"""The link passes on as many bytes at a time as it carries in this time."""
FAST_BYTES_PER_S: Final = 10_000_000_000 / 8


@dataclass(frozen=True)
class Server:
    """A running server. `folder` has its keys, and its data in `data/bucket`."""

    protocol: str
    folder: Path
    port: int
    has_tls: bool

    @property
    def url(self) -> str:
        """The address of an S3 or WebDAV server."""
        return f"{'https' if self.has_tls else 'http'}://{HOST}:{self.port}"

    def environment(self) -> dict[str, str]:
        """The variables with which both programs trust the server and log in."""
        trust = ("AWS_CA_BUNDLE", "SSL_CERT_FILE") if self.has_tls else ()
        return {
            **dict.fromkeys(trust, str(self.folder / "certificate.pem")),
            **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), LOGIN),
            "AWS_DEFAULT_REGION": "us-east-1",
            "RCLONE_CONFIG": "",
            "RCLONE_WEBDAV_URL": self.url,
        }

    def storage(self, name: str) -> list[str]:
        """Quorumvault's URL of a folder in the bucket, followed by its options."""
        if self.protocol == "s3":
            return [f"s3://bucket/{name}", f"--storage-option=endpoint_url={self.url}"]
        if self.protocol == "webdav":
            return [f"{self.url.replace('http', 'webdav')}/bucket/{name}"]
        url = f"sftp://{LOGIN}@{HOST}:{self.port}/bucket/{name}"
        return [url, f"--storage-option=ssh_config={self.folder / 'ssh_config'}"]

    def repository(self, name: str) -> list[str]:
        """The same as options of restic, which reaches WebDAV through rclone."""
        if self.protocol == "s3":
            return [f"--repo=s3:{self.url}/bucket/{name}"]
        if self.protocol == "webdav":
            return [f"--repo=rclone::webdav:bucket/{name}"]
        url = f"sftp://{LOGIN}@{HOST}:{self.port}//bucket/{name}"
        return [f"--repo={url}", f"--option=sftp.args=-F {self.folder / 'ssh_config'}"]


@contextlib.contextmanager
def rclone(protocol: str, folder: Path, *, has_tls: bool = False) -> Iterator[Server]:
    """Serve a new folder. SFTP is always encrypted. Raises BenchError."""
    (folder / "data/bucket").mkdir(parents=True)
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    command = ["rclone", "serve", protocol, str(folder / "data"), f"--addr={HOST}:{port}"]
    command += ["--config=", f"--log-file={folder / 'log'}"]
    if protocol == "s3":  # With a hash, each listing would read all objects.
        command += [f"--auth-key={LOGIN},{LOGIN}", "--etag-hash="]
    if protocol == "sftp":
        command += _make_ssh_key(folder)
    elif has_tls:
        command += _make_certificate(folder)
    with subprocess.Popen(command) as process:
        try:
            while process.poll() is None:
                with contextlib.suppress(ConnectionError), socket.create_connection((HOST, port)):
                    break
                time.sleep(0.1)
            else:
                raise BenchError(f"rclone did not serve {protocol}; S3 needs version 1.65 or later")
            yield Server(protocol, folder, port, has_tls)
        finally:
            process.kill()


def _make_certificate(folder: Path) -> list[str]:
    key, certificate = folder / "key.pem", folder / "certificate.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=storage"]
    command += ["-addext", f"subjectAltName=IP:{HOST}", "-keyout", str(key)]
    subprocess.run([*command, "-out", str(certificate)], check=True, capture_output=True)
    return [f"--key={key}", f"--cert={certificate}"]


def _make_ssh_key(folder: Path) -> list[str]:
    """Make one key that identifies both the server and the client."""
    key = folder / "key"
    command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)]
    subprocess.run(command, check=True)
    (folder / "known_hosts").write_text(f"* {key.with_suffix('.pub').read_text()}")
    (folder / "ssh_config").write_text(
        f"IdentityFile {key}\nIdentitiesOnly yes\nUserKnownHostsFile {folder / 'known_hosts'}\n"
    )
    return [f"--key={key}", f"--authorized-keys={key}.pub"]


class Link:
    """A TCP proxy whose connections share the speed of each direction.

    It counts HTTP requests that are not encrypted. It has no loss or slow start.
    """

    def __init__(self, server_port: int, round_trip_s: float, bytes_per_s: float) -> None:
        self._server_port = server_port
        self._round_trip_s = round_trip_s
        self._bytes_per_s = bytes_per_s
        self._free_at = {"up": 0.0, "down": 0.0}
        self.requests = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carry one connection."""
        await asyncio.sleep(self._round_trip_s)  # the handshake
        answers, server = await asyncio.open_connection(HOST, self._server_port)
        await asyncio.gather(
            self._carry("up", reader, server), self._carry("down", answers, writer)
        )

    async def _carry(
        self, way: str, source: asyncio.StreamReader, target: asyncio.StreamWriter
    ) -> None:
        loop = asyncio.get_running_loop()

        def deliver(data: bytes) -> None:
            if not target.is_closing():
                target.write(data)

        with contextlib.suppress(ConnectionError):
            while data := await source.read(int(self._bytes_per_s * SEGMENT_S)):
                self.requests += data.count(b" HTTP/1.1\r\n")
                sent = max(self._free_at[way], loop.time()) + len(data) / self._bytes_per_s
                self._free_at[way] = sent
                loop.call_at(sent + self._round_trip_s / 2, deliver, data)
                await asyncio.sleep(sent - BUFFER_S - loop.time())
        loop.call_at(max(self._free_at[way], loop.time()) + self._round_trip_s, target.close)


@contextlib.contextmanager
def at_a_distance(server: Server, round_trip_s: float) -> Iterator[Server]:
    """Yield the server as it is reached through a fast link, which runs in its own process."""

    async def carry() -> None:
        link = Link(server.port, round_trip_s, FAST_BYTES_PER_S)
        proxy = await asyncio.start_server(link.serve, sock=listener)
        await proxy.serve_forever()

    with socket.socket(proto=socket.IPPROTO_TCP) as listener:  # asyncio then sets TCP_NODELAY.
        listener.bind((HOST, 0))
        listener.listen()
        process = multiprocessing.get_context("fork").Process(target=lambda: asyncio.run(carry()))
        process.start()
        try:
            yield replace(server, port=listener.getsockname()[1])
        finally:
            process.kill()
            process.join()
