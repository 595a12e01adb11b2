"""What a messenger's back end does: it issues tokens, and stores backups that it cannot read."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from clients.example.server.site import read_json
from clients.example.server.tokens import Purpose  # noqa: TC001 - msgspec reads the annotations

if TYPE_CHECKING:
    from clients.example.server.tokens import TokenSigner


@dataclass(frozen=True)
class User:
    """A user who has signed in, at a time in Unix seconds."""

    account: str
    signed_in_at: int


class TokenRequest(Struct, forbid_unknown_fields=True):
    """The body of `POST /api/token`."""

    purpose: Purpose


class Backup(Struct, forbid_unknown_fields=True, rename="camel"):
    """One user's backup; bytes are base64 in JSON.

    Attributes:
        file: the chat, encrypted under the backup key.
        key_id: names that key without revealing it.
        protection: what a new phone must ask for. During a switch to the digits, both may work.
        passkey: the backup key, wrapped under a passkey.
        saved_at: in Unix milliseconds.

    """

    file: bytes
    key_id: str
    protection: Literal["password", "digits", "both"]
    passkey: bytes | None
    saved_at: Annotated[int, Meta(ge=0, le=2**48)]


@dataclass
class BackEnd:
    """The routes below `/api` that a real app needs too. Backups are kept in memory."""

    signer: TokenSigner
    only_user: User
    backups: dict[str, Backup] = field(default_factory=dict)

    def routes(self) -> list[web.RouteDef]:
        """The routes, for `add_routes`."""
        return [
            web.post("/api/token", self._issue_token),
            web.get("/api/backup", self._get_backup),
            web.put("/api/backup", self._put_backup),
            web.delete("/api/backup", self._delete_backup),
        ]

    def _user(self, _: web.Request) -> User:
        """The example has no sign-in. Look up the request's session here, and refuse with 401."""
        return self.only_user

    async def _issue_token(self, request: web.Request) -> web.Response:
        """Any caller gets `manage` here. In a real back end, require a recent sign-in for it."""
        user, wanted = self._user(request), await read_json(request, TokenRequest)
        token = self.signer.sign(user.account, wanted.purpose, signed_in_at=user.signed_in_at)
        return web.json_response({"token": token})

    async def _get_backup(self, request: web.Request) -> web.Response:
        backup = self.backups.get(self._user(request).account)
        return web.json_response(body=msgspec.json.encode(backup))

    async def _put_backup(self, request: web.Request) -> web.Response:
        self.backups[self._user(request).account] = await read_json(request, Backup)
        return web.json_response(None)

    async def _delete_backup(self, request: web.Request) -> web.Response:
        self.backups.pop(self._user(request).account, None)
        return web.json_response(None)
