"""Access tokens, from a refresh token (RFC 6749, section 6) or from the app.

Credentials come only from the options: nothing is looked up in the environment or at a metadata
server. A token is renewed when Drive refuses it, so the device's clock does not matter.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import quote_plus, urlencode

import msgspec

from quorumvault.storage.drive.settings import is_confidential
from quorumvault.storage.drive.transport import HttpError
from quorumvault.storage.errors import StorageDenied
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault.storage.drive.settings import Settings
    from quorumvault.storage.drive.transport import Transport

MAX_CREDENTIALS_BYTES: Final = 64 << 10
_Token = Annotated[str, msgspec.Meta(pattern=r"\A[!-~]{0,8192}\Z")]  # fits into a header


class _Credentials(msgspec.Struct, frozen=True):
    client_id: str = ""
    client_secret: str | None = None  # OAuth clients for mobile apps have no secret
    refresh_token: str | None = None
    token_uri: str = "https://oauth2.googleapis.com/token"  # noqa: S105 - an address
    access_token: _Token = ""


class _Grant(msgspec.Struct, frozen=True):
    access_token: _Token = ""
    error: Annotated[str, msgspec.Meta(pattern=r"\A[a-z_]{0,64}\Z")] = "no token"


class Login:
    """The access token that all threads share.

    Raises:
        StorageDenied: the credentials are missing or malformed.

    """

    def __init__(self, url: str, settings: Settings, transport: Transport) -> None:
        self._url = url
        self._settings = settings
        self._transport = transport
        self._lock = threading.Lock()
        self._secrets: frozenset[str] = frozenset()
        self._token = ""
        self._read()

    def token(self, refused: str = "") -> str:
        """Return the access token, after renewing it if it is the one that Drive `refused`."""
        with self._lock:
            if self._token == refused:
                given = self._read()  # the app may have replaced the file
                self._token = self._refresh(given) if given.refresh_token else given.access_token
                self._hide(self._token, given.refresh_token, given.client_secret)
            return self._token

    def redact(self, text: str) -> str:
        """The text without any token or secret that was sent."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, "…").replace(quote_plus(secret), "…")
        return text

    def _hide(self, *secrets: str | None) -> None:
        self._secrets |= {secret for secret in secrets if secret}

    def _refresh(self, given: _Credentials) -> str:
        form = {
            "grant_type": "refresh_token",
            "client_id": given.client_id,
            "client_secret": given.client_secret,
            "refresh_token": given.refresh_token,
        }
        response = self._transport.send(
            "POST",
            given.token_uri,
            {"Content-Type": "application/x-www-form-urlencoded"},
            urlencode({key: value for key, value in form.items() if value}).encode(),
        )
        if response.status == 429 or response.status >= 500:
            raise HttpError(response.status, "Google's sign-in failed")
        grant = response.parse(_Grant)
        if grant.access_token:
            return grant.access_token
        if grant.error == "invalid_grant":
            raise self._denied(
                "have expired or were revoked; those of an OAuth app in testing last 7 days"
            )
        raise self._denied(f"were refused by Google ({grant.error})")

    def _read(self) -> _Credentials:
        path = self._settings.credentials_file
        source = self._read_file(path) if path else self._settings.credentials
        if not source:
            raise self._denied("are missing")
        try:
            if isinstance(source, dict):
                given = msgspec.convert(source, _Credentials)
            else:
                given = msgspec.json.decode(source, type=_Credentials)
        except (ValueError, msgspec.DecodeError, RecursionError):
            raise self._denied("are not the JSON object of a sign-in") from None
        if not (given.client_id if given.refresh_token else given.access_token):
            raise self._denied(
                "need client_id and refresh_token, or access_token; the file of an OAuth client or"
                " of a service account is not enough"
            )
        if not is_confidential(given.token_uri):
            raise self._denied("have a token_uri that is not https://…")
        return given

    def _read_file(self, path: str) -> bytes:
        try:
            with Path(path).expanduser().open("rb") as file:
                return file.read(MAX_CREDENTIALS_BYTES)
        # Do not quote the path: the user may have passed the credentials themselves by mistake.
        except OSError as error:
            raise self._denied(f"can't be read from credentials_file: {error.strerror}") from None

    def _denied(self, problem: str) -> StorageDenied:
        why = f"the credentials for {self._url} {problem}"
        advice = "Sign in as docs/backup/storage.md describes, and give the storage option "
        return StorageDenied(Message(f"{why}. {advice}", Remedy("give-credentials", "credentials")))
