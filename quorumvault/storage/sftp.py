"""Connects to an SFTP server, and finds the folder that a URL means.

OpenSSH's `ssh` does the login wherever it can. Elsewhere a small built-in login does it, which
refuses the settings that it cannot follow.
"""

from __future__ import annotations

import contextlib
import os
import stat
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote, urlsplit

import paramiko  # type: ignore[import-untyped]
from fsspec.utils import infer_storage_options
from paramiko import Message, SFTPAttributes, sftp

from quorumvault.storage import ssh_program
from quorumvault.storage.errors import StorageError
from quorumvault.storage.ssh_command import NotWithSshError
from quorumvault.storage.ssh_login import Login

if TYPE_CHECKING:
    from quorumvault.storage.urls import StorageUrl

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
            ftp = Login(location, url["host"], login, advice).open(client)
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

    async_impl = False

    def __init__(self, ftp: paramiko.SFTPClient, client: object) -> None:
        self.ftp, self.client, self.rmdir = ftp, client, ftp.rmdir

    def invalidate_cache(self) -> None:
        """Nothing is cached."""

    def info(self, path: str) -> dict[str, object]:
        return _describe(path, self.ftp.stat(path))

    def ls(self, path: str, **_: object) -> list[dict[str, object]]:
        return [_entry(path, each) for each in self.ftp.listdir_iter(path)]

    def open(self, path: str, mode: str, block_size: int = -1) -> paramiko.SFTPFile:
        return self.ftp.open(path, mode, bufsize=block_size)

    def pipe_file(self, path: str, data: bytes) -> None:
        with self.open(path, "wb") as file:
            file.write(data)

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
        """List folders in the round trips that one of them takes; omit those that fail."""
        opened = self._ask(sftp.CMD_OPENDIR, {each: each.encode() for each in paths})
        handles = {path: msg.get_string() for path, kind, msg in opened if kind == sftp.CMD_HANDLE}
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

    def _ask(self, command: int, arguments: dict[str, bytes]) -> list[tuple[str, int, Message]]:
        """Send each path's request before reading any answer. paramiko has no public way to."""
        send, receive = self.ftp._async_request, self.ftp._read_packet  # noqa: SLF001
        paths = {send(type(None), command, each): path for path, each in arguments.items()}
        answers = []
        while paths:
            kind, data = receive()
            # paramiko does not wait for every answer, so one may belong to an earlier request.
            if (number := (msg := Message(data)).get_int()) in paths:
                answers.append((paths.pop(number), kind, msg))
        return answers


def _from_home(ftp: paramiko.SFTPClient, path: str) -> str:
    """Resolve `/~/`, unless the storage is in a folder named `~`, as releases up to 0.3.0 made."""
    if not f"{path}/".startswith("/~/"):
        return path
    try:
        ftp.stat(path)
    except (FileNotFoundError, PermissionError):
        return f"{ftp.normalize('.').rstrip('/')}{path.removeprefix('/~')}"
    return path
