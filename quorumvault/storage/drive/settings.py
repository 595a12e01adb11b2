"""The options of a `gdrive://` storage."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal
from urllib.parse import urlsplit

import msgspec

from quorumvault.storage.errors import StorageError
from quorumvault_engines.inputs.values import is_loopback

if TYPE_CHECKING:
    from quorumvault.storage.urls import StorageUrl

FileId = Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9_-]{1,256}\Z")]
"""A Drive file id, which needs no escaping in a URL or a search query."""


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The credentials of a Google Drive storage, and the place in Drive where its path begins.

    docs/backup/storage.md describes each option.
    """

    credentials: str | dict[str, object] = ""
    credentials_file: str = ""
    account: str = ""
    spaces: Literal["drive", "appDataFolder"] = "drive"
    root_file_id: FileId = "root"
    endpoint_url: str = "https://www.googleapis.com"

    def __repr__(self) -> str:
        return "Settings(…)"


def read_settings(location: StorageUrl) -> Settings:
    """Check the options.

    Raises:
        StorageError: one is unknown or has a wrong value.

    """
    wrong = f"{location.safe_url} can't be used with these options"
    try:
        settings = msgspec.convert(location.options, Settings)
    except msgspec.ValidationError as error:
        raise StorageError(
            f"{wrong}: {location.redact(str(error))}. Google Drive takes"
            f" {', '.join(Settings.__struct_fields__)}; see docs/backup/storage.md"
        ) from None
    if settings.credentials and settings.credentials_file:
        raise StorageError(f"{wrong}: give credentials or credentials_file, not both")
    if not is_confidential(settings.endpoint_url):
        raise StorageError(f"{wrong}: endpoint_url must be https://HOST")
    return settings


def is_confidential(url: str) -> bool:
    """Whether a secret may be sent there: by HTTPS, or to this machine."""
    try:
        parts = urlsplit(url)
        if not parts.hostname or parts.port == 0 or "@" in parts.netloc:
            return False
    except ValueError:
        return False
    return parts.scheme == "https" or (parts.scheme == "http" and is_loopback(parts.hostname))
