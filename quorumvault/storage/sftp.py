"""Connects to an SFTP server, and finds the folder that a URL means.

OpenSSH's `ssh` does the login wherever it can. Elsewhere a small built-in login does it, which
refuses the settings that it cannot follow.
"""

from __future__ import annotations

import contextlib
import io
import os
import stat
from typing import TYPE_CHECKING, Any, Final, TypeVar
from urllib.parse import unquote, urlsplit

import paramiko  # type: ignore[import-untyped]
from fsspec.utils import infer_storage_options
from paramiko import Message, SFTPAttributes, sftp
from paramiko.sftp import int64  # type: ignore[import-untyped]

from quorumvault.storage import ssh_program
from quorumvault.storage.errors import StorageError
from quorumvault.storage.ssh_command import NotWithSshError
from quorumvault.storage.ssh_login import Login

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quorumvault.storage.urls import StorageUrl

K = TypeVar("K")

PIECE_BYTES: Final = 32 << 10  # All servers accept reads and writes of this size.
PIECES_AT_ONCE: Final = 32  # OpenSSH's own client keeps 64 requests in flight.
_POLICIES: Final = {
    "auto_add": paramiko.AutoAddPolicy,
    "warning": paramiko.WarningPolicy,
    "reject": paramiko.RejectPolicy,
}
"""The values of the option `host_key_policy`. It applies before our own check of the host key."""


def open_sftp(
    location: StorageUrl, options: dict[str, Any], login_s: float, call_s: float
) -> tuple[Any, str]:
    """Log in, and return the file system and the storage's path in it.

    Raises:
        StorageError: the login will fail until somebody acts. A failure of the network raises
            OSError or an exception of paramiko.

    """
    url, parts = infer_storage_options(location.address), urlsplit(location.address)
    if url["host"].startswith("["):  # fsspec cuts an IPv6 address at its last colon
        url["host"] = parts.hostname
    # Some versions of fsspec percent-decode the user and the password, and others do not.
    url |= {"username": unquote(parts.username or ""), "password": parts.password}
    login = {name: url[name] for name in ("username", "password", "port") if url.get(name)}
    login |= options
    login["key_filename"] = _key_files(location, login)
    names, port = f"{url['host']}{login.get('username')}", str(login.get("port") or 22)
    if not names.isprintable() or not port.isdecimal() or int(port) > 0xFFFF:
        raise StorageError("the host, user name or port of the SFTP server is invalid: correct it")
    if not (policy := _POLICIES.get(str(login.get("host_key_policy") or "auto_add"))):
        raise StorageError(f"the option host_key_policy must be one of {', '.join(_POLICIES)}")
    login = {name: login[name] for name in login.keys() - {"skip_instance_cache", "temppath"}}
    with contextlib.ExitStack() as on_failure:
        advice = ""
        try:
            ftp = ssh_program.log_in(location, url["host"], login, login_s)
            client = on_failure.enter_context(ftp)
        except NotWithSshError as why:
            advice = f"needs OpenSSH's program ssh, {why}"
        if advice:  # outside of `except`, so that it is not taken for the cause of a later error
            # OpenSSH drops new connections while ten wait for their login, so ours is closed.
            client = on_failure.enter_context(paramiko.SSHClient())
            client.set_missing_host_key_policy(policy)
            login.pop("host_key_policy", None)
            ftp = Login(location, url["host"], login, advice, call_s).open(client)
        ftp.get_channel().settimeout(call_s)  # for each piece of 32 KiB
        root = _from_home(ftp, url["path"])
        on_failure.pop_all()
    return _FileSystem(ftp, client), root


def _key_files(location: StorageUrl, options: dict[str, Any]) -> list[str]:
    if isinstance(options.get("pkey"), str):
        raise StorageError(f"{location.safe_url}: give key_filename=PATH instead of pkey")
    given = options.get("key_filename")
    names = given if isinstance(given, list | tuple) else [given] if given else []
    files = [os.path.expanduser(str(each)) for each in names]  # noqa: PTH111 - paramiko takes str
    if not all(map(os.path.isfile, files)):  # the value may be the key, so it is not repeated
        raise StorageError(
            f"{location.safe_url}: the option key_filename names no file. Give the path of the"
            " private key, without @ in front, and not the key itself"
        )
    return [each.removesuffix("-cert.pub").removesuffix(".pub") for each in files]


def _describe(path: str, attributes: SFTPAttributes) -> dict[str, object]:
    kinds = {stat.S_IFDIR: "directory", stat.S_IFLNK: "link"}
    kind = kinds.get(stat.S_IFMT(attributes.st_mode), "file")
    return {"name": path, "size": attributes.st_size, "type": kind}


def _entry(folder: str, attributes: SFTPAttributes) -> dict[str, object]:
    return _describe(f"{folder.rstrip('/')}/{attributes.filename}", attributes)


class _FileSystem:
    """The calls of an fsspec file system that `RemoteStore` makes, on a connection of our own.

    fsspec's class for SFTP insists on doing the login itself.
    """

    def __init__(self, ftp: paramiko.SFTPClient, client: object) -> None:
        self.ftp, self.client, self.rmdir = ftp, client, ftp.rmdir

    def invalidate_cache(self) -> None:
        """Do nothing, because this file system caches no listings."""

    def info(self, path: str) -> dict[str, object]:
        return _describe(path, self.ftp.stat(path))

    def ls(self, path: str, **_: object) -> list[dict[str, object]]:
        return [_entry(path, each) for each in self.ftp.listdir_iter(path)]

    def open(self, path: str, mode: str, block_size: int = -1) -> paramiko.SFTPFile:
        return self.ftp.open(path, mode, bufsize=block_size)

    def cat_file(self, path: str, start: int, end: int) -> bytes:
        """Read a range of bytes, or the part of it that the file has."""
        data = io.BytesIO()
        with self.open(path, "rb") as file:
            # Some servers state a wrong size for an open file, so this asks by name, as writes do.
            if (stored := self.ftp.stat(path).st_size) is not None:
                end = max(start, min(end, stored))
            wanted = [(at, min(PIECE_BYTES, end - at)) for at in range(start, end, PIECE_BYTES)]
            while wanted:
                batch, wanted = wanted[:PIECES_AT_ONCE], wanted[PIECES_AT_ONCE:]
                # rclone keeps a read in order only if it is less than eight times its own size
                # ahead. A short one would make it seek, and download from its backend again.
                requests = {(at, size): (file.handle, int64(at), PIECE_BYTES) for at, size in batch}
                for (at, size), kind, msg in self._ask(sftp.CMD_READ, requests):
                    data.seek(at - start)
                    received = data.write(self._data(kind, msg)[:size])
                    if not received:
                        end = min(end, at)
                    elif received < size:  # A server may send less than it has.
                        wanted.append((at + received, size - received))
                wanted = [each for each in wanted if each[0] < end]
        data.truncate(end - start)
        return data.getvalue()

    def pipe_file(self, path: str, data: bytes) -> None:
        """Write a file, and begin again piece by piece if the server cannot write out of order.

        rclone handles requests concurrently, but without a cache it can only append.
        """
        try:
            self._write(path, data, PIECES_AT_ONCE)
        except OSError as error:
            if "illegal seek" not in str(error).lower():  # SFTP has no status code for it
                raise
        else:
            return
        self._write(path, data, 1)  # outside of `except`, or its error would name the wrong cause

    def _write(self, path: str, data: bytes, at_once: int) -> None:
        """Write a file. Its last piece goes alone, so that only a complete file has its size."""
        view, places = memoryview(data), range(0, len(data), PIECE_BYTES)
        early, last = places[:-1], places[-1:]
        batches = [early[n : n + at_once] for n in range(0, len(early), at_once)]
        with self.open(path, "wb") as file:
            for batch in (*batches, last):
                requests = {at: (file.handle, int64(at), view[at:][:PIECE_BYTES]) for at in batch}
                for _, kind, msg in self._ask(sftp.CMD_WRITE, requests):
                    self._check_status(kind, msg)

    def mkdir(self, path: str, **_: object) -> None:
        if self._kind(path) is None:
            self.ftp.mkdir(path)

    def rm_file(self, path: str) -> None:
        (self.ftp.rmdir if self._kind(path) == "directory" else self.ftp.remove)(path)

    def _kind(self, path: str) -> object:
        try:
            return self.info(path)["type"]
        except OSError:  # the request that follows reports the cause
            return None

    def list_folders(self, paths: list[str]) -> dict[str, list[dict[str, object]]]:
        """List several folders concurrently, and omit those whose listing fails.

        This takes no more round trips than listing the largest of them.
        """
        opened = self._ask(sftp.CMD_OPENDIR, {each: [each.encode()] for each in paths})
        handles = {
            path: [msg.get_string()] for path, kind, msg in opened if kind == sftp.CMD_HANDLE
        }
        found: dict[str, list[dict[str, object]]] = {path: [] for path in handles}
        unfinished = dict(handles)
        while unfinished:
            for path, kind, msg in self._ask(sftp.CMD_READDIR, unfinished):
                if kind != sftp.CMD_NAME:
                    del unfinished[path]
                    if msg.get_int() != sftp.SFTP_EOF:
                        del found[path]
                    continue
                for _ in range(msg.get_int()):
                    entry = SFTPAttributes._from_msg(msg, msg.get_text(), msg.get_text())  # noqa: SLF001
                    if entry.filename not in {".", ".."}:
                        found[path].append(_entry(path, entry))
        self._ask(sftp.CMD_CLOSE, handles)
        return found

    def _ask(
        self, command: int, requests: Mapping[K, Sequence[object]]
    ) -> list[tuple[K, int, Message]]:
        """Send a request with each list of arguments, and only then read the answers.

        This uses private methods. paramiko's public ways to pipeline requests cover only files,
        and can overlook a failed write.
        """
        send, receive = self.ftp._async_request, self.ftp._read_packet  # noqa: SLF001
        keys = {send(type(None), command, *each): key for key, each in requests.items()}
        answers = []
        while keys:
            kind, data = receive()
            number = (msg := Message(data)).get_int()
            self.ftp._expecting.pop(number, None)  # noqa: SLF001 - or it would grow for ever
            # paramiko does not wait for every answer, so one may belong to an earlier request.
            if number in keys:
                answers.append((keys.pop(number), kind, msg))
        return answers

    def _data(self, kind: int, msg: Message) -> bytes:
        """Return the bytes in the answer to a read, which are none at the end of the file."""
        if kind == sftp.CMD_DATA:
            return bytes(msg.get_string())
        try:
            self._check_status(kind, msg)
        except EOFError:
            return b""
        raise paramiko.SFTPError("the server's answer to a read has no data")

    def _check_status(self, kind: int, msg: Message) -> None:
        """Raise paramiko's error for an answer, unless the answer is the status of success."""
        if kind != sftp.CMD_STATUS:
            raise paramiko.SFTPError("the server's answer is not a status")
        self.ftp._convert_status(msg)  # noqa: SLF001


def _from_home(ftp: paramiko.SFTPClient, path: str) -> str:
    """Replace a leading `/~/` with the user's home folder on the server.

    The path stays as it is if it exists literally. Releases up to 0.3.0 created a folder named `~`.
    """
    if not f"{path}/".startswith("/~/"):
        return path
    try:
        ftp.stat(path)
    except (FileNotFoundError, PermissionError):
        return f"{ftp.normalize('.').rstrip('/')}{path.removeprefix('/~')}"
    return path
