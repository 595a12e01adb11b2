"""Uploads a file's content, in one request or as a resumable upload in parts.

Either way Drive shows the new content only when it is complete.
"""

from __future__ import annotations

import re
import secrets
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import msgspec

from quorumvault.storage.drive.api import FILES, JSON, File
from quorumvault.storage.errors import StorageUnreachable

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.storage.drive.api import Api

MAX_SINGLE_BYTES: Final = 5_000_000  # Google's limit for a multipart upload; a chunk fits
PART_BYTES: Final = 8 << 20  # must be a multiple of 256 KiB
SESSIONS: Final = 3
_BINARY: Final = "application/octet-stream"
_RECEIVED: Final = re.compile(r"bytes=0-([0-9]{1,19})")


class Upload:
    """The content of one object.

    Args:
        api: the storage's Drive client.
        name: the object's name.
        read: returns the bytes from a start to an end.
        size: in bytes.

    """

    def __init__(self, api: Api, name: str, read: Callable[[int, int], bytes], size: int) -> None:
        self._api = api
        self._name = name
        self._read = read
        self._size = size

    def create(self, parent_id: str) -> File:
        """Upload the content as a new file; raises NotThere if the parent folder was deleted."""
        file_id = self._api.new_id(self._name)
        metadata = {"id": file_id, "name": self._name.rpartition("/")[2], "parents": [parent_id]}
        return self._store("POST", f"/upload{FILES}", file_id, msgspec.json.encode(metadata))

    def replace(self, file_id: str) -> File:
        """Overwrite an existing file, keeping its id; raises NotThere if it was deleted."""
        return self._store("PATCH", f"/upload{FILES}/{file_id}", file_id, b"{}")

    def _store(self, method: str, path: str, file_id: str, metadata: bytes) -> File:
        store = self._at_once if self._size <= MAX_SINGLE_BYTES else self._in_parts
        file = store(method, path, file_id, metadata)
        if int(file.size) != self._size:
            raise StorageUnreachable(
                f"{self._api.safe_url} accepted {self._size} bytes of {self._name}, but has"
                f" {file.size} bytes: try again"
            )
        return file

    def _at_once(self, method: str, path: str, file_id: str, metadata: bytes) -> File:
        api = self._api
        url = api.file_url(path, uploadType="multipart")
        boundary = secrets.token_hex(16)
        headers = {"Content-Type": f"multipart/related; boundary={boundary}"}
        body = b"".join(
            (
                f"--{boundary}\r\nContent-Type: {JSON}\r\n\r\n".encode(),
                metadata,
                f"\r\n--{boundary}\r\nContent-Type: {_BINARY}\r\n\r\n".encode(),
                self._read(0, self._size),
                f"\r\n--{boundary}--".encode(),
            )
        )

        def ask() -> File:
            return api.written(file_id, api.send(method, url, headers, body, accept=_done(method)))

        return api.calls.make("write", self._name, ask)

    def _in_parts(self, method: str, path: str, file_id: str, metadata: bytes) -> File:
        api = self._api
        url = api.file_url(path, uploadType="resumable")
        headers = {
            "Content-Type": JSON,
            "X-Upload-Content-Type": _BINARY,
            "X-Upload-Content-Length": str(self._size),
        }

        def begin() -> File | str:
            response = api.send(method, url, headers, metadata, accept=_done(method))
            if response.status == 409:
                return api.written(file_id, response)
            session = response.headers.get("Location", "")
            if urlsplit(session)[:2] != urlsplit(url)[:2]:
                raise ConnectionError("it named no address of its own for the upload")
            return session

        for _ in range(SESSIONS):
            session = api.calls.make("write", self._name, begin)
            if isinstance(session, File):
                return session
            progress: File | int | None = 0
            while isinstance(progress, int):
                progress = self._send_part(session, file_id, progress, _done(method))
            if progress is not None:
                return progress
        raise StorageUnreachable(
            f"{api.safe_url} dropped the upload of {self._name} {SESSIONS} times: try again later"
        )

    def _send_part(
        self, session: str, file_id: str, start: int, done: set[int]
    ) -> File | int | None:
        """Upload the next part of a resumable upload.

        Returns the file if it is complete, and otherwise how many bytes Drive has received. Returns
        None if the upload session has ended.
        """
        end = min(start + PART_BYTES, self._size)
        part = self._read(start, end)
        tried = False

        def put(span: str, body: bytes, ended: set[int]) -> File | int | None:
            headers = {"Content-Range": f"bytes {span}/{self._size}"}
            response = self._api.send("PUT", session, headers, body, accept={308} | done | ended)
            if response.status in ended:
                return None
            if response.status != 308:
                return self._api.written(file_id, response)
            last = _RECEIVED.fullmatch(response.headers.get("Range", ""))
            received = int(last[1]) + 1 if last else 0
            return received if start <= received <= min(end, self._size - 1) else None

        def ask() -> File | int | None:
            nonlocal tried
            # Some of the failed attempt may have arrived, and a refusal may have ended the session.
            if tried and (progress := put("*", b"", {400, 403, 404, 410})) != start:
                return progress
            tried = True
            progress = put(f"{start}-{end - 1}", part, {400, 404, 410})
            if progress == start:
                raise ConnectionError("it kept none of the bytes sent")
            return progress

        return self._api.calls.make("write", self._name, ask)


def _done(method: str) -> set[int]:
    """The HTTP error statuses which mean that an earlier attempt has already created the file."""
    return {409} if method == "POST" else set()
