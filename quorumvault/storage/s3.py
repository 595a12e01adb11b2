"""S3 and compatible servers: one listing for all objects, removal of many at once, versions.

S3 has no folders, and it replaces an object completely or not at all.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final

from quorumvault.storage.errors import NotThere, StorageError, StorageUnreachable
from quorumvault.storage.executor import ThreadExecutor
from quorumvault.storage.failures import classify, is_limit
from quorumvault.storage.remote import DELETE_THREADS, RemoteStore
from quorumvault.storage.urls import is_name

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from fsspec import AbstractFileSystem

DELETE_NAMES: Final = 1000  # the limit for one request


class S3Store(RemoteStore):
    """The objects below a prefix of a bucket."""

    atomic = True

    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]:
        """Name and size of every object under `folder` whose path there begins with `start`.

        Each request lists up to 1,000 objects.
        """
        path = self._path(folder)
        found = self._listing(
            lambda fs: list(fs.find(path, detail=True, prefix=start).values()), folder
        )
        yield from ((name, size) for name, is_folder, size in found if not is_folder)

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects; in a bucket with versioning their versions stay."""
        keys = [{"Key": self._key(name)} for name in names]
        for first in range(0, len(keys), DELETE_NAMES):
            some = keys[first : first + DELETE_NAMES]
            if self._delete_many(some) != 0:
                with ThreadExecutor(DELETE_THREADS) as threads:
                    list(threads.map(self._delete_key, some))  # raises the first error

    def remove_folder(self, folder: str) -> None:
        """Nothing to do: there are no folders."""

    def erase_versions(self, prefix: str, keep: Collection[str]) -> str:
        """Delete all versions below the prefix; return a message about any that remain, or ""."""
        url = self._location.safe_url
        try:
            left = self._delete_versions(prefix, keep)
        except StorageUnreachable:
            raise
        except StorageError as error:
            return (
                f"if {url} keeps older versions of its objects, they are still there, because they"
                f" can't be listed ({error}): delete them at the provider"
            )
        if not left:
            return ""
        return (
            f"{url} keeps {left} older version{'s' if left > 1 else ''} of deleted objects: an"
            " object lock holds them until it ends, or the permission s3:DeleteObjectVersion is"
            " missing"
        )

    # ------------------------------------------------------------ helpers

    def _key(self, name: str) -> str:
        return self._path(name).partition("/")[2]

    def _name(self, key: str) -> str:
        return key.removeprefix(self._key("")).lstrip("/")

    def _delete_many(self, objects: Sequence[Mapping[str, str]]) -> int | None:
        """Delete objects in one request; returns how many were refused.

        Returns None if the server rejects bulk deletes. Many require the Content-MD5 header, which
        botocore no longer sends, and some do not support them at all.
        """
        bucket = self._root.partition("/")[0]
        wanted = {"Objects": objects, "Quiet": True}
        try:
            response = self._call(
                "remove",
                self._name(objects[0]["Key"]),
                lambda fs: fs.call_s3("delete_objects", Bucket=bucket, Delete=wanted),
            )
        except StorageUnreachable:
            raise
        except StorageError:
            return None
        return len(response.get("Errors") or ())

    def _delete_key(self, wanted: Mapping[str, str]) -> None:
        bucket = self._root.partition("/")[0]
        with contextlib.suppress(NotThere):  # unlike AWS, some servers report missing objects
            self._call(
                "remove",
                self._name(wanted["Key"]),
                lambda fs: fs.call_s3("delete_object", Bucket=bucket, **wanted),
            )

    def _delete_versions(self, prefix: str, keep: Collection[str]) -> int:
        """Delete all versions; returns how many were refused.

        All are listed first, because the next page begins at a version that has to exist. A delete
        marker hides older versions, so it stays as long as one of them does.
        """
        bucket, _, start = f"{self._root}/{prefix}".partition("/")
        found: dict[str, list[dict[str, str]]] = {"Versions": [], "DeleteMarkers": []}
        request = {"Bucket": bucket, "Prefix": start}
        while True:
            page = self._call(
                "list the versions of",
                prefix,
                lambda fs: fs.call_s3("list_object_versions", **request),
            )
            for kind, versions in found.items():
                versions.extend(
                    {"Key": each["Key"], "VersionId": each["VersionId"]}
                    for each in page.get(kind) or ()
                    if is_name(name := self._name(each["Key"])) and name not in keep
                )
            if not page.get("IsTruncated"):
                break
            for marker in ("KeyMarker", "VersionIdMarker"):
                request[marker] = page.get(f"Next{marker}", "")

        def delete(versions: Sequence[Mapping[str, str]]) -> int:
            return sum(
                self._delete_refused(versions[first : first + DELETE_NAMES])
                for first in range(0, len(versions), DELETE_NAMES)
            )

        refused = delete(found["Versions"])
        if not refused:
            delete(found["DeleteMarkers"])
        return refused

    def _delete_refused(self, versions: Sequence[Mapping[str, str]]) -> int:
        """Delete up to 1,000 versions; return how many were refused."""
        refused = self._delete_many(versions)
        if refused is not None:
            return refused

        def is_refused(version: Mapping[str, str]) -> bool:
            try:
                self._delete_key(version)
            except StorageUnreachable:
                raise
            except StorageError:  # servers differ in the status of a locked version
                return True
            return False

        with ThreadExecutor(DELETE_THREADS) as threads:
            return sum(threads.map(is_refused, versions))

    def _info(self, fs: AbstractFileSystem, path: str) -> dict[str, object]:
        """The answer to HEAD has no body, so only a GET tells whether a refusal is a limit."""
        try:
            return super()._info(fs, path)
        except OSError as error:
            if classify(error).status not in {403, 503} or is_limit(error):
                raise
            refusal = error
        try:
            self._read(fs, path, 0, 1)
        except Exception as error:  # each package has its own exceptions
            if is_limit(error):
                raise
        raise refusal

    def _read(self, fs: AbstractFileSystem, path: str, start: int, end: int) -> bytes:
        """Read a range of bytes. s3fs would keep in memory all that a provider sends beyond it."""
        bucket, _, key = path.partition("/")
        answer = fs.call_s3("get_object", Bucket=bucket, Key=key, Range=f"bytes={start}-{end - 1}")
        reading = _read_and_close(answer["Body"], end - start)
        return asyncio.run_coroutine_threadsafe(reading, fs.loop).result()


async def _read_and_close(body: Any, limit: int) -> bytes:
    try:
        data = bytearray()
        while len(data) < limit and (more := await body.read(limit - len(data))):
            data += more
        return bytes(data)
    finally:
        body.close()
