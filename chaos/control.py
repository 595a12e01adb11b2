"""The socket on which a demo, or the process behind a `ComposeVault`, takes commands.

`quorumvault._demo_control` is the client, and describes the messages. The socket has an abstract
name, so it has no file that could stay behind. The kernel tells which user is calling.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import socket
from typing import TYPE_CHECKING, Final, assert_never

import msgspec

from chaos.driver import DriverError, FaultRefusedError
from chaos.local.cluster import ClusterError
from quorumvault._demo_control import Answer, Request, user_of
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from chaos.commands import Commands

MAX_KIB: Final = 64


class Control:
    """The socket of one vault. Callers wait until `serving` begins."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self.name = f"@quorumvault-demo-{secrets.token_hex(16)}"
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.bind(self.name.replace("@", "\0"))
        self._socket.listen()

    def close(self) -> None:
        """Refuse all further callers."""
        self._socket.close()

    @contextlib.asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Take commands until the `with` block ends, and then cancel those that still run."""
        tasks: set[asyncio.Task[None]] = set()

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.add(task := asyncio.create_task(self._answer(reader, writer)))
            task.add_done_callback(tasks.discard)

        server = await asyncio.start_unix_server(accept, sock=self._socket, limit=MAX_KIB << 10)
        try:
            yield
        finally:
            server.close()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def send(answer: Answer) -> None:
            writer.write(msgspec.json.encode(answer) + b"\n")

        with contextlib.closing(writer):
            try:
                request = await _read_request(reader)
                if user_of(writer.get_extra_info("socket")) != os.geteuid():
                    send(Answer("denied", "only the user who started the demo may command it"))
                elif request.cluster_id != str(self._commands.driver.cluster_file.cluster_id):
                    send(Answer("refused", "this socket belongs to the demo of another vault"))
                else:
                    send(await self._do(request, reader, send))
            except (InputError, FaultRefusedError) as error:
                send(Answer("refused", str(error)))
            except Exception as error:  # noqa: BLE001 - the outermost loop; the caller raises it
                known = isinstance(error, DriverError | ClusterError)
                send(Answer("failed", str(error) if known else repr(error)))
            with contextlib.suppress(OSError):
                await writer.drain()

    async def _do(
        self, request: Request, reader: asyncio.StreamReader, send: Callable[[Answer], None]
    ) -> Answer:
        async def until_asked() -> None:
            send(Answer("done", "the load is running"))
            if not await reader.read(1):
                raise DriverError("the caller has given up its load")

        commands = self._commands
        await commands.driver.notice_changes()
        match request.command:
            case "inject":
                return Answer("done", await commands.inject(request.words))
            case "wait":
                return Answer("done", await commands.until_healthy())
            case "leader":
                return Answer("done", str(await commands.leader(request.words)))
            case "logs":
                logs = await asyncio.to_thread(lambda: commands.driver.logs)
                return Answer("done", f"the logs of {len(logs)} nodes are up to date")
            case "reuse":
                return Answer("done", "yes" if commands.is_reusable else "no")
            case "load":
                report = await commands.load(until_asked)
                return Answer("broken" if report.violations else "done", report.text, report)
            case _:
                assert_never(request.command)


async def _read_request(reader: asyncio.StreamReader) -> Request:
    try:
        return msgspec.json.decode(await reader.readline(), type=Request)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise InputError(
            f"this is no command: send one line of JSON in UTF-8, of at most {MAX_KIB} KiB"
        ) from error
