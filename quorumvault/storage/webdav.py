"""WebDAV servers, with the requests that all of them answer alike.

The path of a folder always ends with a slash: otherwise Apache redirects, and nginx refuses.
"""

from __future__ import annotations

import io
import re
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from quorumvault.storage.failures import classify, is_limit
from quorumvault.storage.remote import RemoteStore
from quorumvault.storage.transfers import BUFFER_BYTES, read_blocks

if TYPE_CHECKING:
    from collections.abc import Iterator

    from fsspec import AbstractFileSystem

MAX_LISTING_BYTES: Final = 64 << 20  # about 150,000 entries of one folder
_MAX_ERROR_BYTES: Final = 64 << 10
_REASON: Final = re.compile(r"<\w+:(?:exception|message)>([^<]{1,200})")
_PROPERTIES: Final = (
    b'<?xml version="1.0"?>'
    b'<propfind xmlns="DAV:"><prop><resourcetype/><getcontentlength/></prop></propfind>'
)


class WebDavStore(RemoteStore):
    """The objects below a folder of a WebDAV server."""

    def _list(self, fs: AbstractFileSystem, path: str) -> list[dict[str, object]]:
        return _properties(fs, f"{path}/", depth=1)

    def _info(self, fs: AbstractFileSystem, path: str) -> dict[str, object]:
        return next(iter(_properties(fs, path, depth=0)), {})

    def _read(self, fs: AbstractFileSystem, path: str, start: int, end: int) -> bytes:
        headers = {"Range": f"bytes={start}-{end - 1}"} if start else {}
        return _request(fs, "GET", path, start, end, headers=headers)

    def _write(self, fs: AbstractFileSystem, path: str, file: BinaryIO, size: int) -> None:
        length = {"Content-Length": str(size)}
        try:
            _request(fs, "PUT", path, content=_Body(file, size), headers=length)
        except Exception as error:
            if classify(error).status == 500:  # nginx's answer if the folder is gone
                self._info(fs, f"{path.rpartition('/')[0]}/")
            raise

    def _mkdir(self, fs: AbstractFileSystem, path: str) -> None:
        _request(fs, "MKCOL", f"{path}/")

    def _rmdir(self, fs: AbstractFileSystem, path: str) -> None:
        _request(fs, "DELETE", f"{path}/")


class _ServerError(Exception):
    """An error response with the reason that its body gives; `classify` reads both."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(": ".join(_REASON.findall(body.decode(errors="replace"))))
        self.status = status


class _Body:
    """A request body that is read from a file, and can be sent again after a Digest challenge."""

    def __init__(self, file: BinaryIO, size: int) -> None:
        self._file, self._start, self._size = file, file.tell(), size

    def __iter__(self) -> Iterator[bytes]:
        self._file.seek(self._start)
        return read_blocks(self._file, self._size, BUFFER_BYTES)  # httpx copies each block


def _properties(fs: AbstractFileSystem, path: str, depth: int) -> list[dict[str, object]]:
    # webdav4 is optional, and `Connections` reports if it is missing.
    from webdav4 import multistatus  # type: ignore[import-untyped] # noqa: PLC0415

    headers = {"Depth": str(depth), "Content-Type": "application/xml"}
    text = _request(fs, "PROPFIND", path, content=_PROPERTIES, headers=headers).decode()
    responses = multistatus.MultiStatusResponse(text).responses
    found = {name: each.properties for name, each in responses.items()}
    return [
        {"name": name, "type": each.resource_type, "size": each.content_length}
        for name, each in found.items()
    ]


def _request(
    fs: AbstractFileSystem,
    method: str,
    path: str,
    start: int = 0,
    end: int = MAX_LISTING_BYTES,
    **options: Any,
) -> bytes:
    """Make a request, and return the bytes of its response from `start` to `end`."""
    url = fs.client.base_url.copy_with(path=f"/{path.lstrip('/')}")
    if method in {"GET", "PROPFIND"}:
        options["follow_redirects"] = True
    with fs.client.http.stream(method, url, **options) as response:
        if response.is_error:
            start, end = 0, _MAX_ERROR_BYTES
        position = start if response.status_code == 206 else 0  # a server may ignore the range
        body = io.BytesIO()  # to join a list of parts would take twice the memory
        for part in response.iter_bytes():
            body.write(part[max(start - position, 0) : end - position])
            position += len(part)
            if position > end:
                break
    if response.is_error:
        error = _ServerError(response.status_code, body.getvalue())
        if str(error) and is_limit(error):
            raise error
    response.raise_for_status()  # only now: an unread body would cost the connection
    if method == "PROPFIND" and response.status_code != 207:
        raise ConnectionError("its answer is not a WebDAV listing, but perhaps a login page")
    return body.getvalue()
