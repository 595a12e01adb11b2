"""The objects in a bucket: one listing for all of them, removal of many at once, and versions.

S3 has no folders, and it replaces an object completely or not at all.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import re
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from botocore.exceptions import BotoCoreError, ClientError

from quorumvault.storage import transfers
from quorumvault.storage.calls import Calls
from quorumvault.storage.errors import NotThere, StorageError, StorageUnreachable
from quorumvault.storage.executor import ThreadExecutor
from quorumvault.storage.failures import classify, is_limit, wrong_options
from quorumvault.storage.s3.api import Bucket, Upload
from quorumvault.storage.s3.settings import read_settings
from quorumvault.storage.transfers import DELETE_THREADS, open_blocks, read_exactly
from quorumvault.storage.urls import is_name

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.urls import StorageUrl

DELETE_NAMES: Final = 1000  # the limit for one request
MAX_PARTS: Final = 10_000  # the limit for one object
_BUCKET: Final = re.compile(r"arn:(?:[^:/]*:){4}(?:outpost[/:][^/:]+[/:])?\w+[/:][^/]+|[^/]+")
"""The start of an address: the ARN of an access point, which has slashes, or a bucket's name."""
_LISTING_FIELDS: Final = frozenset({
    "Name", "IsTruncated", "KeyCount", "Contents", "CommonPrefixes", "Versions", "DeleteMarkers",
})  # fmt: skip


class S3Store:
    """The objects below a prefix of a bucket."""

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        try:
            settings = read_settings(location.options, retries.call_s)
        except (TypeError, ValueError, AttributeError, BotoCoreError) as error:
            raise wrong_options(error, location) from error
        path = location.address.partition("://")[2].strip("/")
        bucket = _BUCKET.findall(path)[0]
        prefix = path[len(bucket) + 1 :]
        self._url = location.safe_url
        self._root = f"{prefix}/" if prefix else ""
        self._bucket = Bucket(bucket, settings)
        self._calls = Calls(location, retries, atomic=True)

    # ------------------------------------------------------------ reading

    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]:
        """Name and size of every object under `folder` whose path there begins with `start`.

        Each request lists up to 1,000 objects.
        """
        for page in self._pages(folder, start):
            yield from self._objects(page)

    def entries(self, folder: str) -> transfers.Listing:
        """List (name, is_folder, size) for each entry of a folder."""
        listing = []
        for page in self._pages(folder, "", Delimiter="/"):
            folders = (self._name(each["Prefix"]) for each in page.get("CommonPrefixes", ()))
            listing += [(name.rstrip("/"), True, 0) for name in folders if name.rstrip("/")]
            listing += [(name, False, size) for name, size in self._objects(page)]
        return listing

    def get(self, name: str, limit: int) -> bytes:
        """The whole object, or one byte more than the limit."""
        return self._read_range(name, 0, limit + 1)

    def open(self, name: str) -> BinaryIO:
        """The object as a stream, read block by block."""
        size = self.size(name)
        if size is None:
            raise NotThere(f"{name} does not exist in {self._url}")
        return open_blocks(name, size, partial(self._read_range, name))

    def size(self, name: str) -> int | None:
        """The object's size in bytes."""
        try:
            return self._calls.make("check", name, partial(self._size, self._root + name))
        except NotThere:
            return None

    # ------------------------------------------------------------ writing

    def put(self, name: str, data: bytes | bytearray | memoryview) -> None:
        """Store the bytes under the name."""

        def send(body: Callable[..., Upload]) -> None:
            self._bucket.request("put_object", Key=self._root + name, Body=body(data))

        self._write(name, send)

    def put_file(self, name: str, file: BinaryIO, size: int) -> None:
        """Store the next `size` bytes of the file under the name."""
        if size <= transfers.MAX_SINGLE_BYTES:
            self.put(name, read_exactly(file, size))
        else:
            self._write(name, partial(self._send_parts, self._root + name, file, file.tell(), size))

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects; in a bucket with versioning their versions stay."""
        keys = [{"Key": self._root + name} for name in names]
        for first in range(0, len(keys), DELETE_NAMES):
            some = keys[first : first + DELETE_NAMES]
            if self._delete_many(some) != 0:
                with ThreadExecutor(DELETE_THREADS) as threads:
                    list(threads.map(self._delete_key, some))  # raises the first error

    def remove_folder(self, folder: str) -> None:
        """Nothing to do: there are no folders."""

    def erase_versions(self, prefix: str, keep: Collection[str]) -> str:
        """Delete all versions below the prefix; return a message about any that remain, or ""."""
        url = self._url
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

    def close(self) -> None:
        """Close the connections."""
        self._bucket.close()

    # ------------------------------------------------------------ helpers for reading

    def _call(self, action: str, name: str, operation: str, **parameters: object) -> dict[str, Any]:
        request = partial(self._bucket.request, operation, **parameters)
        return self._calls.make(action, name, request)

    def _name(self, key: str) -> str:
        """The name of an object; "" if the key is not below the storage's prefix."""
        return key[len(self._root) :] if key.startswith(self._root) else ""

    def _pages(self, folder: str, start: str, **request: str) -> Iterator[dict[str, Any]]:
        request["Prefix"] = f"{self._root}{folder}/{start}" if folder else self._root + start
        while True:
            try:
                page = self._calls.make("list", folder, partial(self._page, request))
            except NotThere:  # the answer of some servers for a prefix without objects
                if "ContinuationToken" in request:
                    raise StorageUnreachable(
                        f"{self._url} broke off a listing: try again"
                    ) from None
                return
            yield page
            if not page.get("IsTruncated"):
                return
            request["ContinuationToken"] = page["NextContinuationToken"]

    def _page(self, request: Mapping[str, str]) -> dict[str, Any]:
        page = self._listing("list_objects_v2", request)
        if page.get("IsTruncated") and not page.get("NextContinuationToken"):
            raise ValueError("the listing is incomplete, and the server names no next page")
        return page

    def _listing(self, operation: str, request: Mapping[str, str]) -> dict[str, Any]:
        """Request one page. botocore takes a web page, or an empty body, for an empty listing."""
        page = self._bucket.request(operation, **request)
        if _LISTING_FIELDS.isdisjoint(page):
            raise ValueError("the answer is not an S3 listing; check the option endpoint_url")
        return page

    def _objects(self, page: Mapping[str, Any]) -> Iterator[tuple[str, int]]:
        for each in page.get("Contents", ()):
            name = self._name(each.get("Key", ""))
            if name and not name.endswith("/"):  # other programs store such keys as folders
                yield name, each.get("Size", -1)

    def _size(self, key: str) -> int:
        """Return an object's size, with a HEAD request.

        If that is refused, a GET request finds out why, because the answer to HEAD has no body.
        """
        try:
            return int(self._bucket.request("head_object", Key=key)["ContentLength"])
        except ClientError as error:
            if classify(error).status not in {400, 403, 503} or is_limit(error):
                raise
            refusal = error
        try:
            self._bucket.read(key, 0, 1)
        except ClientError as error:
            if classify(error).status not in {404, 416}:
                raise
        raise refusal

    def _read_range(self, name: str, start: int, end: int) -> bytes:
        def read() -> bytes:
            try:
                return self._bucket.read(self._root + name, start, end)
            except ClientError as error:
                if classify(error).status == 416:  # happens for an empty object too
                    return b""
                raise

        return self._calls.make("read", name, read)

    # ------------------------------------------------------------ helpers for writing

    def _write(self, name: str, send: Callable[[Callable[..., Upload]], None]) -> None:
        """Call `send` with retries, passing it a function that creates the request bodies.

        The first attempt saves a round trip by sending the body at once. A server that refuses the
        upload may then hang up before its reason was read, so all further attempts wait for "100
        Continue".
        """
        attempts = itertools.count()
        try:
            self._calls.make(
                "write", name, lambda: send(partial(Upload, asks_first=next(attempts) > 0))
            )
        except NotThere as error:
            raise StorageError(
                f"{self._url} failed to write {name}: the server does not know the bucket, or has"
                " dropped the upload. Check the address, and try again"
            ) from error

    def _send_parts(
        self, key: str, file: BinaryIO, start: int, size: int, body: Callable[..., Upload]
    ) -> None:
        """Upload in parts; a failed upload is discarded, not completed.

        All parts but the last have the same size, as Cloudflare R2 requires.
        """
        part_bytes = max(transfers.PART_BYTES, math.ceil(size / MAX_PARTS))
        begun = self._bucket.request("create_multipart_upload", Key=key)
        request = partial(self._bucket.request, Key=key, UploadId=begun["UploadId"])
        # If the options name an algorithm, the last request must repeat the parts' checksums.
        fields = ("ETag", f"Checksum{begun.get('ChecksumAlgorithm', 'SHA256')}")
        parts = []
        try:
            file.seek(start)
            for number, done in enumerate(range(0, size, part_bytes), 1):
                data = read_exactly(file, min(part_bytes, size - done))
                answer = request("upload_part", PartNumber=number, Body=body(data))
                stored = {field: answer[field] for field in fields if field in answer}
                parts.append({"PartNumber": number, **stored})
            request("complete_multipart_upload", MultipartUpload={"Parts": parts})
        except BaseException:
            with contextlib.suppress(Exception):  # report the first error
                request("abort_multipart_upload")
            raise

    def _delete_many(self, objects: Sequence[Mapping[str, str]]) -> int | None:
        """Delete objects in one request; returns how many were refused.

        Returns None if the server rejects bulk deletes. Many require the Content-MD5 header, which
        botocore no longer sends, and some do not support them at all.
        """
        name, wanted = self._name(objects[0]["Key"]), {"Objects": objects, "Quiet": True}
        try:
            response = self._call("remove", name, "delete_objects", Delete=wanted)
        except StorageUnreachable:
            raise
        except StorageError:
            return None
        return len(response.get("Errors") or ())

    def _delete_key(self, wanted: Mapping[str, str]) -> None:
        with contextlib.suppress(NotThere):  # unlike AWS, some servers report missing objects
            self._call("remove", self._name(wanted["Key"]), "delete_object", **wanted)

    def _delete_versions(self, prefix: str, keep: Collection[str]) -> int:
        """Delete all versions; returns how many were refused.

        All are listed first, because the next page begins at a version that has to exist. A delete
        marker hides older versions, so it stays as long as one of them does.
        """
        found: dict[str, list[dict[str, str]]] = {"Versions": [], "DeleteMarkers": []}
        request = {"Prefix": self._root + prefix}
        next_page = partial(self._listing, "list_object_versions", request)
        while True:
            page = self._calls.make("list the versions of", prefix, next_page)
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
