"""The requests of the Drive API, by file id; each may be repeated without harm.

A new file gets its id before it is created. Drive answers a second creation with 409, so a retry
after a lost response makes no second file. The argument `name` is for error messages.
"""

from __future__ import annotations

import contextlib
import re
import threading
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final, TypeVar
from urllib.parse import urlencode

import msgspec

from quorumvault.storage.calls import Calls
from quorumvault.storage.drive.login import Login
from quorumvault.storage.drive.settings import FileId, read_settings
from quorumvault.storage.drive.transport import MAX_JSON_BYTES, HttpError, Transport
from quorumvault.storage.errors import NotThere, StorageDenied, StorageError, StorageUnreachable

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.drive.transport import Response
    from quorumvault.storage.urls import StorageUrl

T = TypeVar("T")

FILES: Final = "/drive/v3/files"
FIELDS: Final = "id,name,mimeType,parents,size,trashed,modifiedTime,driveId"
FOLDER: Final = "application/vnd.google-apps.folder"
JSON: Final = "application/json; charset=UTF-8"
PAGE_FILES: Final = 1000  # the most that Drive permits
MAX_CHILDREN: Final = 500_000  # Drive's limit for one folder
MAX_PAGES: Final = 5000  # a page may have fewer files than were asked for
LISTING_TRIES: Final = 3
IDS_AT_ONCE: Final = 100


class File(msgspec.Struct, frozen=True, rename="camel"):
    """A file or folder. `trashed` is also set if a parent folder is in the trash."""

    id: FileId
    name: str
    mime_type: str
    parents: tuple[str, ...] = ()
    size: Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,19}\Z")] = "0"
    trashed: bool = False
    modified_time: str = ""
    drive_id: str = ""

    @property
    def is_folder(self) -> bool:
        """Whether it can have children."""
        return self.mime_type == FOLDER

    @property
    def is_object(self) -> bool:
        """Whether it has bytes, unlike a folder, a shortcut or a Google document."""
        return not self.mime_type.startswith("application/vnd.google-apps.")


class _Page(msgspec.Struct, rename="camel"):
    files: list[File]
    next_page_token: str = ""
    incomplete_search: bool = False


class _Ids(msgspec.Struct):
    ids: Annotated[list[FileId], msgspec.Meta(min_length=1)]


class _User(msgspec.Struct, rename="camel"):
    email_address: str = "an unknown account"


class _About(msgspec.Struct):
    user: _User


class _Reason(msgspec.Struct):
    reason: str = ""


class _Error(msgspec.Struct):
    message: str = ""
    errors: tuple[_Reason, ...] = ()


class _Refusal(msgspec.Struct):
    error: _Error


class Api:
    """A client for one user's Google Drive.

    Except in `send` and `written`, every failure is a `StorageError`.
    """

    def __init__(self, location: StorageUrl, retries: RetryPolicy) -> None:
        self.safe_url = location.safe_url
        self.calls = Calls(location, retries, atomic=True)
        self._redact = location.redact
        self._settings = read_settings(location)
        self._transport = Transport(retries.call_s)
        self._login = Login(location.safe_url, self._settings, self._transport)
        self._lock = threading.Lock()
        self._ids: list[str] = []
        self._root = ""
        self._corpus: dict[str, str] = {}

    def root(self) -> str:
        """The id of the folder where the URL's path begins."""
        with self._lock:
            if not self._root:
                self._check_account()
                self._root = self._find_root()
            return self._root

    def file(self, file_id: str, name: str) -> File | None:
        """The file as it is now; None if it was deleted."""
        try:
            return self._get("check", name, self.file_url(f"{FILES}/{file_id}"), File)
        except NotThere:
            return None

    def children(self, folder_ids: Sequence[str], name: str, *, only_folders: bool) -> list[File]:
        """List the children of folders, including those in the trash.

        A search in several folders may leave some of them out although Drive reports it as complete
        (https://github.com/rclone/rclone/issues/9810). So a folder that seems empty is listed again
        on its own.
        """
        search = " or ".join(f"'{each}' in parents" for each in folder_ids)
        if only_folders:
            search = f"({search}) and mimeType = '{FOLDER}'"
        for _ in range(LISTING_TRIES):
            files = self._search(search, name)
            if files is not None and len(folder_ids) > 1:
                for each in sorted({*folder_ids}.difference(*(file.parents for file in files))):
                    files += self.children([each], name, only_folders=only_folders)
            if files is not None:
                return files
        raise StorageUnreachable(
            f"{self.safe_url} gave no complete listing of {name or 'the storage'}: try again later"
        )

    def read(self, file_id: str, name: str, start: int, end: int) -> bytes:
        """The bytes from `start` to `end`; fewer at the end of the file."""
        url = self._url(f"{FILES}/{file_id}", alt="media", supportsAllDrives="true")
        headers = {"Range": f"bytes={start}-{end - 1}"}

        def ask() -> bytes:
            response = self.send("GET", url, headers, accept={416}, limit=end - start)
            if response.status == 200 and start:
                raise ConnectionError("it sent other bytes than those asked for")
            return b"" if response.status == 416 else response.body

        return self.calls.make("read", name, ask)

    def new_id(self, name: str) -> str:
        """An id for a file that is about to be created."""
        with self._lock:
            if not self._ids:
                space = self._settings.spaces
                url = self._url(f"{FILES}/generateIds", count=str(IDS_AT_ONCE), space=space)
                self._ids = self._get("write", name, url, _Ids).ids
            return self._ids.pop()

    def create_folder(self, parent_id: str, name: str) -> File:
        """Create a folder; NotThere if its parent was deleted."""
        file_id = self.new_id(name)
        metadata = {"id": file_id, "name": name, "parents": [parent_id], "mimeType": FOLDER}
        body = msgspec.json.encode(metadata)

        def ask() -> File:
            url = self.file_url(FILES)
            response = self.send("POST", url, {"Content-Type": JSON}, body, accept={409})
            return self.written(file_id, response)

        return self.calls.make("create", name, ask)

    def delete(self, file_id: str, name: str) -> None:
        """Delete a file with its revisions, or a folder with its contents; skips the trash."""
        url = self._url(f"{FILES}/{file_id}", supportsAllDrives="true")
        self.calls.make("remove", name, lambda: self.send("DELETE", url, {}, accept={404}))

    def close(self) -> None:
        """Close the connections."""
        self._transport.close()

    # ------------------------------------------------------------ parts of one attempt

    def file_url(self, path: str, **query: str) -> str:
        """The URL of a request that returns a `File`."""
        return self._url(path, fields=FIELDS, supportsAllDrives="true", **query)

    def written(self, file_id: str, response: Response) -> File:
        """Return the file that a request has written.

        Status 409 means that an earlier attempt has already written the file, so it is fetched by
        id.
        """
        if response.status == 409:
            response = self.send("GET", self.file_url(f"{FILES}/{file_id}"), {})
        return response.parse(File)

    def send(
        self,
        method: str,
        url: str,
        headers: Mapping[str, str],
        body: bytes = b"",
        *,
        accept: Collection[int] = (),
        limit: int = MAX_JSON_BYTES,
    ) -> Response:
        """Send a request, and once more if its token has expired.

        Raises:
            HttpError: the status is 300 or above, and not in `accept`.
            OSError: the connection failed.

        """
        token = ""
        for _ in range(2):
            token = self._login.token(refused=token)
            signed = {**headers, "Authorization": f"Bearer {token}"}
            response = self._transport.send(method, url, signed, body, limit)
            if response.status != 401:
                break
        if response.status < 300 or response.status in accept:
            return response
        text = "no reason given"
        with contextlib.suppress(ConnectionError):
            error = response.parse(_Refusal).error
            text = ": ".join([*(each.reason for each in error.errors[:1]), error.message])
        raise HttpError(response.status, self._login.redact(text))

    # ------------------------------------------------------------ helpers

    def _url(self, path: str, **query: str) -> str:
        return f"{self._settings.endpoint_url.rstrip('/')}{path}?{urlencode(query)}"

    def _get(self, action: str, name: str, url: str, shape: type[T]) -> T:
        return self.calls.make(action, name, lambda: self.send("GET", url, {}).parse(shape))

    def _check_account(self) -> None:
        wanted = self._settings.account
        if not wanted:
            return
        url = self._url("/drive/v3/about", fields="user(emailAddress)")
        found = self._get("open", "", url, _About).user.email_address
        if found.lower() != wanted.lower():
            shown = wanted if re.fullmatch(r"\S+@\S+\.\w+", wanted) else "the account that you mean"
            raise StorageDenied(
                f"the credentials for {self.safe_url} are those of {self._redact(found)}: sign in"
                f" as {shown}, or correct the option account"
            )

    def _find_root(self) -> str:
        given = self._settings.root_file_id
        if given == "root":
            return "root" if self._settings.spaces == "drive" else "appDataFolder"
        folder = self.file(given, "")
        if folder is None or folder.trashed or not folder.is_folder:
            raise StorageError(
                f"{self.safe_url}: root_file_id {given} is no folder that these credentials can"
                " see. Check the id, the trash and the scope of the sign-in"
            )
        if folder.drive_id:
            self._corpus = {"corpora": "drive", "driveId": folder.drive_id}
        return given

    def _search(self, search: str, name: str) -> list[File] | None:
        """Collect all pages of a search; None if the result is incomplete."""
        files: list[File] = []
        token = ""
        for _ in range(MAX_PAGES):
            page = self.calls.make("list", name, partial(self._page, search, token))
            files += page.files
            if page.incomplete_search or len(files) > MAX_CHILDREN:
                break
            if not page.next_page_token:
                return files
            token = page.next_page_token
        return None

    def _page(self, search: str, token: str) -> _Page:
        url = self._url(
            FILES,
            q=search,
            spaces=self._settings.spaces,
            fields=f"nextPageToken,incompleteSearch,files({FIELDS})",
            pageSize=str(PAGE_FILES),
            supportsAllDrives="true",
            includeItemsFromAllDrives="true",
            **self._corpus,
            **({"pageToken": token} if token else {}),
        )
        # 400: the page token is rejected. 404: the folder was deleted.
        response = self.send("GET", url, {}, accept={400, 404} if token else {404})
        if response.status >= 400:
            # A 404 that is not from Drive must not be taken for an empty folder.
            response.parse(_Refusal)
            return _Page([], incomplete_search=bool(token))
        return response.parse(_Page)
