"""``quorumvault chaos inject``: one fault for the nodes of a running demo or Compose stack."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.demo import signals_cancel
from quorumvault_cli.exits import Exit, Failure, failing, require_linux
from quorumvault_cli.output import print_message

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from chaos.docker.compose_driver import ComposeDriver

EXIT_CODES: Final = {"refused": Exit.USAGE, "denied": Exit.DENIED, "unreachable": Exit.CONNECTION}
CONNECTION_VARIABLE: Final = "QUORUMVAULT_CONNECTION"


def inject(
    fault: Annotated[
        list[str],
        typer.Argument(
            description="A fault, its nodes and its fields, such as: disk-slow 1 2 ms=800"
        ),
    ],
    *,
    connection: Annotated[
        Path | None,
        typer.Option(envvar=CONNECTION_VARIABLE, description="The demo's connection file."),
    ] = None,
    compose: Annotated[
        Path | None,
        typer.Option(
            description="Break the Compose stack that was started from this folder, deploy."
        ),
    ] = None,
) -> None:
    """Inject a fault into a running demo or Compose stack, and return when it is in force.

    The most common faults are kill, start, pause, resume and partition; docs/reference/faults.md
    lists all. `heal` ends all faults, and returns when the vault is healthy. The command works on
    no other vault, and on a demo only for the user who started it. Write a fault's fields without
    dashes, as in ms=800.
    """
    from quorumvault._demo_control import DemoError, ask

    if compose is not None:
        if connection not in (None, Path(os.environ.get(CONNECTION_VARIABLE, ""))):
            raise Failure("give either --connection or --compose", Exit.USAGE)
        _on_stack(compose, lambda driver: _inject_into_stack(driver, fault))
        return
    if connection is None:
        raise Failure("give a demo's --connection FILE, or a stack's --compose FOLDER", Exit.USAGE)
    try:
        typer.echo(ask(connection, "inject", fault))
    except DemoError as error:
        raise Failure(str(error), EXIT_CODES.get(error.outcome, Exit.UNEXPECTED)) from error


def attach(folder: Path) -> None:
    """Take the commands of a ComposeVault for the stack of this folder, until stdin closes."""
    _on_stack(folder, _serve_stack)


def _on_stack(folder: Path, work: Callable[[ComposeDriver], Awaitable[None]]) -> None:
    require_linux()
    from chaos.docker.compose_driver import attached
    from chaos.driver import DriverError, FaultRefusedError

    async def until_signal() -> int:
        signals = signals_cancel()
        with contextlib.suppress(asyncio.CancelledError):
            async with attached(folder, os.environ) as driver:
                await work(driver)
        return 128 + signals[0] if signals else Exit.OK

    folder = folder.expanduser().absolute()
    with failing({FaultRefusedError: Exit.USAGE, DriverError: Exit.UNEXPECTED}):
        raise typer.Exit(asyncio.run(until_signal()))


async def _inject_into_stack(driver: ComposeDriver, words: list[str]) -> None:
    from chaos.commands import Commands

    await driver.start()
    print_message(f"Compose project: {driver.stack.project}")
    await driver.notice_changes()
    typer.echo(await Commands(driver, is_ours=False).inject(words))


async def _serve_stack(driver: ComposeDriver) -> None:
    """Accept fault commands for a Compose stack until stdin closes.

    The project and the connection file are printed once the stack is ready for a test.
    """
    from chaos.commands import Commands
    from chaos.control import Control

    commands = Commands(driver, is_ours=False)
    with contextlib.closing(Control(commands)) as control:
        driver.stack.control = control.name
        await driver.start()
        await driver.require_no_faults()
        await commands.until_healthy()
        await commands.ignore_earlier_audit_lines()
        stdin = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(
            lambda: asyncio.StreamReaderProtocol(stdin), sys.stdin
        )
        async with control.serving():
            typer.echo(f"{driver.stack.project} {driver.connection_file}")
            await stdin.read()
