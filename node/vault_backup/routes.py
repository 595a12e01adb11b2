"""Answers the backup calls of the admin listener."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, assert_never

import msgspec
from aiohttp import web

from cluster.transport.abort import abort_transport
from cluster.transport.certificates import CertificateError
from cluster.transport.tcp import stall_timeout
from node.refusals import BackupRefused
from node.vault_backup import calls

if TYPE_CHECKING:
    from cluster.transport.certificates import OperatorIdentity
    from node.vault_backup.last_stored import LastStored
    from node.vault_backup.source import BackupSource

STALL_S: Final = 30.0
"""A backup is given up if the command reads nothing for this long."""


@dataclass(frozen=True)
class BackupRoutes:
    """Serves the calls in `node.vault_backup.calls` to an authenticated operator."""

    source: BackupSource
    last_stored: LastStored

    async def serve(
        self, request: web.BaseRequest, body: bytes, operator: OperatorIdentity, certificate: bytes
    ) -> web.StreamResponse:
        """Answer one call; raises BackupRefused."""
        call = _decode(request.path, body)
        try:
            match call:
                case calls.Begin():
                    answer = msgspec.json.encode(await self.source.begin(call, operator.name))
                case calls.FetchShard():
                    return await self._stream(request, call)
                case calls.Finish():
                    answer = await self.source.finish(call, operator.name)
                case calls.FetchEnded():
                    answer = await self.source.ended(call)
                case calls.Compare():
                    answer = msgspec.json.encode(await self.source.compare(call))
                case calls.Stored():
                    offset_s, newest = _clock_offset_s(request), _newest(request)
                    if calls.Stored.ONCE not in request.query:
                        self.last_stored.service = operator.name, operator.role
                    wanted = await self.last_stored.update(call, certificate, offset_s, newest)
                    answer = msgspec.json.encode(calls.Wanted(wanted))
                case _:
                    assert_never(call)
        except CertificateError as error:
            raise BackupRefused(422, "bad-configuration", str(error)) from error
        return web.Response(body=answer, content_type="application/json")

    async def _stream(self, request: web.BaseRequest, call: calls.FetchShard) -> web.StreamResponse:
        response = web.StreamResponse()

        async def write(piece: bytes) -> None:
            async with stall_timeout(request.transport, STALL_S):
                await response.prepare(request)
                await response.write(piece)

        try:
            await self.source.send_shard(call, write)
        except (BackupRefused, TimeoutError, ConnectionError) as error:
            if isinstance(error, BackupRefused) and not response.prepared:
                raise
            text = f"backup {call.id} is given up: {str(error) or 'the command reads nothing'}"
            self.source.events.record("backup", text, level="warning", shard=call.shard)
            if request.transport is not None:  # This shows the client that the file is incomplete.
                abort_transport(request.transport)
        return response


def _decode(path: str, body: bytes) -> calls.Call:
    kind = calls.BY_PATH[path]
    try:
        call: calls.Call = msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        fields = " and ".join(kind.__struct_fields__)
        raise BackupRefused(400, "malformed", f"send a JSON object with valid {fields}") from error
    return call


def _newest(request: web.BaseRequest) -> calls.Newest:
    try:
        return msgspec.convert(dict(request.query), calls.Newest, strict=False)
    except msgspec.ValidationError as error:
        text = "give storage as 16 hexadecimal digits, and the other fields as ids of backups"
        raise BackupRefused(400, "malformed", text) from error


def _clock_offset_s(request: web.BaseRequest) -> int:
    text = request.query.get(calls.Stored.CLOCK_OFFSET, "0")
    if not re.fullmatch(r"-?[0-9]{1,15}", text):
        raise BackupRefused(400, "malformed", f"give {calls.Stored.CLOCK_OFFSET} in whole seconds")
    return int(text)
