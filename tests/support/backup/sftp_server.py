"""An SFTP server of one folder on loopback, whose connections can be cut."""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from pathlib import Path
from typing import TYPE_CHECKING

import paramiko

from quorumvault.backup.storage import Storage
from tests.support.backup.storage_servers import PASSWORD, QUICK, USER

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.storage.calls import RetryPolicy


class Login(paramiko.ServerInterface):
    def check_auth_password(self, username, password):
        right = (username, password) == (USER, PASSWORD)
        return paramiko.AUTH_SUCCESSFUL if right else paramiko.AUTH_FAILED

    def check_channel_request(self, kind, chanid):
        return paramiko.OPEN_SUCCEEDED


class File(paramiko.SFTPHandle):
    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def stat(self):
        return paramiko.SFTPAttributes.from_stat(os.fstat(self._descriptor))

    def read(self, offset, length):
        return os.pread(self._descriptor, length, offset)

    def write(self, offset, data):
        os.pwrite(self._descriptor, data, offset)
        return paramiko.SFTP_OK

    def close(self):
        os.close(self._descriptor)


def _answers(call):
    """Turn an OSError into its SFTP status."""

    def run(*arguments):
        try:
            found = call(*arguments)
        except OSError as error:
            return paramiko.SFTPServer.convert_errno(error.errno)
        return paramiko.SFTP_OK if found is None else found

    return run


class Folder(paramiko.SFTPServerInterface):
    def __init__(self, server, root: Path) -> None:
        self._root = root

    def _path(self, path: str) -> Path:
        return self._root / path.lstrip("/")

    @_answers
    def list_folder(self, path):
        return [
            paramiko.SFTPAttributes.from_stat(each.lstat(), filename=each.name)
            for each in self._path(path).iterdir()
        ]

    @_answers
    def stat(self, path):
        return paramiko.SFTPAttributes.from_stat(self._path(path).stat())

    lstat = stat

    @_answers
    def open(self, path, flags, attr):
        return File(os.open(self._path(path), flags, 0o600))

    @_answers
    def remove(self, path):
        self._path(path).unlink()

    @_answers
    def mkdir(self, path, attr):
        self._path(path).mkdir()

    @_answers
    def rmdir(self, path):
        self._path(path).rmdir()


class SftpServer:
    """Attributes:
    port: where it listens.
    connections: number of logins so far.

    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._key = paramiko.ECDSAKey.generate()
        self._listening = socket.create_server(("127.0.0.1", 0))
        self._open: list[paramiko.Transport] = []
        self.port = self._listening.getsockname()[1]
        self.connections = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # closed
            while True:
                connection, _ = self._listening.accept()
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                transport = paramiko.Transport(connection)
                transport.add_server_key(self._key)
                transport.set_subsystem_handler("sftp", paramiko.SFTPServer, Folder, self._root)
                self._open.append(transport)
                self.connections += 1
                with contextlib.suppress(paramiko.SSHException, EOFError):
                    transport.start_server(server=Login())

    def cut(self) -> None:
        """Close every connection, as a router does that restarts."""
        while self._open:
            self._open.pop().close()

    def close(self) -> None:
        with contextlib.suppress(OSError):  # closed before
            self._listening.shutdown(socket.SHUT_RDWR)
        self._listening.close()
        self.cut()

    def storage(self, path: str, retries: RetryPolicy = QUICK) -> Storage:
        url = f"sftp://{USER}:{PASSWORD}@127.0.0.1:{self.port}/{path}"
        return Storage(url, {"look_for_keys": False, "allow_agent": False}, retries=retries)


@contextlib.contextmanager
def served_sftp(root: Path) -> Iterator[SftpServer]:
    server = SftpServer(root)
    yield server
    server.close()
