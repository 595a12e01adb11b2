"""``quorumvault demo``: five real nodes on this machine, and a demonstration with one backup key.

With ``--exec`` it runs a command against the cluster instead, and exits with that command's code.
It stops all nodes at the end. With ``--root`` the vault stays, and the next demo continues with it.
With ``--origin`` a developer's own web page can use the vault. While it runs, it takes the
faults of ``chaos inject`` and `quorumvault.testing`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import tempfile
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.exits import Exit, Failure, failing, require_linux
from quorumvault_cli.options import UndoPeriod, checked_grace
from quorumvault_cli.output import print_message
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from chaos.control import Control
    from chaos.local.cluster import ProcessCluster
    from chaos.process.driver import ProcessDriver
    from quorumvault_cli.demo.folder import Wishes
    from quorumvault_cli.demo.page_server import PageServer
    from quorumvault_cli.demo.tenant import TenantOptions

DEFAULT_PORT: Final = 8610


class WanProfile(StrEnum):
    """Network latency between the data centers."""

    LAN = "lan"
    EUROPE = "europe"
    WORLD = "world"
    NONE = "none"


def demo(
    *,
    command: Annotated[
        str | None,
        typer.Option("--exec", description="Run this shell command, then exit with its code."),
    ] = None,
    wan: Annotated[
        WanProfile | None,
        typer.Option(
            description="Simulate round trips of 1 ms (lan), 10-40 ms (europe) or 100-300 "
            "ms (world).",
            show_default="the last value, or europe",
        ),
    ] = None,
    connection_file: Annotated[
        Path | None, typer.Option(description="Also write the connection file here.")
    ] = None,
    root: Annotated[
        Path | None,
        typer.Option(
            description="Keep the vault in this folder, so that a later run can reuse it."
        ),
    ] = None,
    name: Annotated[
        str | None,
        typer.Option(
            description="The vault's name, and the audience of its tokens.", show_default="demo"
        ),
    ] = None,
    shards: Annotated[
        int | None,
        typer.Option(ge=1, le=256, description="The number of shards.", show_default="16"),
    ] = None,
    workers: Annotated[
        str | None,
        typer.Option(
            description="Processes per node: one number, or five such as 1,2,3,1,2.",
            show_default="the last value, or 1",
        ),
    ] = None,
    grace: Annotated[
        int | None,
        typer.Option(
            ge=1,
            le=86_400,
            callback=checked_grace,
            description="The grace period in seconds.",
            show_default="60",
        ),
    ] = None,
    undo_period: UndoPeriod = None,
    limit: Annotated[
        int | None,
        typer.Option(ge=1, le=100, description="The guesses of each account.", show_default="10"),
    ] = None,
    sign_in_limits: Annotated[
        bool,
        typer.Option(
            "--sign-in-limits", description="Give the tenant the sign-in limits of a real vault."
        ),
    ] = False,
    webhook: Annotated[
        str | None,
        typer.Option(metavar="URL", description="Send the tenant's events to this URL."),
    ] = None,
    faults: Annotated[
        str,
        typer.Option(
            description="Prepare the nodes for these faults of 'chaos inject', such as"
            " power-cut,disk-slow or all. Most faults need no preparation.",
            show_default=False,
        ),
    ] = "",
    witness: Annotated[
        bool, typer.Option("--witness", description="Log every share that a node gives, for tests.")
    ] = False,
    stay: Annotated[
        bool, typer.Option("--stay", description="Keep the nodes running even without a terminal.")
    ] = False,
    origin: Annotated[
        list[str] | None,
        typer.Option(
            description="Let the page at this origin on localhost call the vault, and give "
            "it test tokens. You may repeat the option."
        ),
    ] = None,
    port: Annotated[
        int | None,
        typer.Option(
            ge=0,
            le=65_535,
            description="The port at which that page gets tokens and the connection file; 0 "
            "takes any.",
            show_default=str(DEFAULT_PORT),
        ),
    ] = None,
) -> None:
    """Start a vault of five nodes on this machine, and show it at work.

    On a terminal or with --origin, the nodes keep running until Ctrl-C. With --origin, the command
    of --exec finds the address for the page in $QUORUMVAULT_DEMO_URL. With --webhook, it gets
    $QUORUMVAULT_WEBHOOK_SECRET and $QUORUMVAULT_EVENTS_TOKEN. The exit code is 8 if the --root
    folder contains other files, if the vault there or its ports are in use, or if an option
    conflicts with that vault's settings.
    """
    require_linux()
    from cluster.membership.cluster_file import NAME, NAME_RULE
    from quorumvault_admin.directory import exclusive
    from quorumvault_cli.demo.faults import chosen, refusals
    from quorumvault_cli.demo.folder import Wishes
    from quorumvault_cli.demo.tenant import TenantOptions

    place = root or Path(tempfile.gettempdir())
    chosen(faults, refusals(wan or WanProfile.EUROPE, place, is_kept=root is not None))
    if stay and command is not None:
        raise Failure(
            "with --exec, the demo ends when the command does: leave out --stay", Exit.USAGE
        )
    if name is not None and not NAME.fullmatch(name):
        raise Failure(f"--name {name!r}: use {NAME_RULE}", Exit.USAGE)
    if root is not None and root.exists() and not root.is_dir():
        raise Failure(f"{root} is a file: --root needs a folder", Exit.USAGE)
    if connection_file is not None and not connection_file.absolute().parent.is_dir():
        raise Failure(
            f"--connection-file {connection_file}: its folder does not exist; create it first",
            Exit.USAGE,
        )
    tenant = TenantOptions(sign_in_limits, webhook)
    page_server = _page_server(origin, port)
    folder = root or Path(tempfile.mkdtemp(prefix="quorumvault-demo-"))
    folder.mkdir(parents=True, exist_ok=True)
    try:
        with exclusive(folder):
            code = asyncio.run(
                _demo(
                    folder.resolve(),
                    Wishes(wan, shards, grace, witness, workers, name, limit, faults, undo_period),
                    tenant,
                    command=command,
                    connection_file=connection_file,
                    is_kept=root is not None,
                    stay=stay or page_server is not None,
                    page_server=page_server,
                )
            )
    finally:
        if page_server is not None:
            page_server.close()
        if root is None:
            shutil.rmtree(folder, ignore_errors=True)
    if code == 0 and command is None and root is None and connection_file is not None:
        print_message(f"The demo's vault is deleted, so {connection_file} no longer works.")
    raise typer.Exit(code)


def _page_server(given: list[str] | None, port: int | None) -> PageServer | None:
    if not given:
        if port is not None:
            raise Failure("--port is for a web page: give its --origin too", Exit.USAGE)
        return None
    from quorumvault_cli.demo.origins import parse_origin
    from quorumvault_cli.demo.page_server import PageServer

    origins = list(dict.fromkeys(map(parse_origin, given)))
    return PageServer(origins, DEFAULT_PORT if port is None else port)


async def _demo(
    root: Path,
    wishes: Wishes,
    tenant: TenantOptions,
    *,
    command: str | None,
    connection_file: Path | None,
    is_kept: bool,
    stay: bool,
    page_server: PageServer | None,
) -> int:
    from chaos.commands import Commands
    from chaos.control import Control
    from chaos.driver import DriverError
    from chaos.local.cluster import ClusterError
    from quorumvault_cli.demo import faults, folder, story

    continues = folder.has_vault(root)
    signals = signals_cancel()
    closing = contextlib.AsyncExitStack()
    finished = False
    try:
        cluster = await (
            folder.reopen(root, wishes)
            if continues
            else folder.create(root, wishes, keep_words=is_kept)
        )
        try:
            driver = faults.driver_for(cluster, wishes.faults, is_kept=is_kept)
        except BaseException:
            await cluster.stop()
            raise
        closing.push_async_callback(driver.stop)
        commands = Commands(driver, has_sign_in_limits=tenant.sign_in_limits)
        control = closing.enter_context(contextlib.closing(Control(commands)))
        cluster.amend_configs = partial(_amend_configs, cluster, tenant, page_server)
        with failing({InputError: Exit.CONFLICT}):
            cluster.amend_configs()
        print_message("  starting five nodes")
        cluster.control = control.name
        await driver.start_nodes()
        faults.chosen(wishes.faults, driver.impossible)  # A node may have ignored a library.
        cluster.connection_copy = connection_file
        cluster.write_connection()
        if command is not None:
            async with _in_service(driver, control, page_server):
                return await _exec(
                    command, cluster, connection_file, page_server, **tenant.environment(root)
                )
        if not continues:  # the story uses up Alice's guesses
            await story.tell(cluster)
        finished = True
        if stay or sys.stdout.isatty():
            async with _in_service(driver, control, page_server):
                story.say_where(cluster, connection_file or cluster.connection_file)
                tenant.say_where(root)
                if page_server is not None:
                    page_server.say_where()
                await asyncio.Event().wait()
        print_message(
            "The five nodes stop now, because stdout is not a terminal. --stay keeps them running; "
            "--exec 'CMD' runs a command against them."
        )
    except (ClusterError, DriverError) as error:
        raise Failure(str(error), Exit.UNEXPECTED) from error
    except asyncio.CancelledError:
        if not signals:
            raise
        return 0 if finished and signals[0] == signal.SIGINT else 128 + signals[0]
    finally:
        await closing.aclose()
    return 0


def _amend_configs(
    cluster: ProcessCluster, tenant: TenantOptions, page_server: PageServer | None
) -> None:
    from chaos.local import pages

    tenant.configure(cluster)
    pages.allow_origins(cluster, page_server.origins if page_server else ())


@contextlib.asynccontextmanager
async def _in_service(
    driver: ProcessDriver, control: Control, page_server: PageServer | None
) -> AsyncIterator[None]:
    from quorumvault_cli.demo.supervisor import supervising

    serving = (
        contextlib.nullcontext() if page_server is None else page_server.serving(driver.cluster)
    )
    async with supervising(driver), control.serving(), serving:
        yield


def stop_signals() -> tuple[signal.Signals, ...]:
    """Return the signals, other than Ctrl-C, that stop the demo.

    They are SIGTERM, and the SIGHUP of a closed terminal unless SIGHUP is ignored, as under
    `nohup`.
    """
    is_ignored = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return (signal.SIGTERM,) if is_ignored else (signal.SIGTERM, signal.SIGHUP)


def signals_cancel() -> list[int]:
    """Install handlers that cancel the current task on SIGINT, SIGTERM or SIGHUP.

    An ignored SIGHUP stays ignored. Return a list to which the number of each signal is appended
    when it arrives. Only the first signal cancels the task, so that a second one cannot interrupt
    the cleanup.
    """
    main = asyncio.current_task()
    if main is None:
        raise RuntimeError("only a task can be cancelled")
    signals: list[int] = []

    def cancel(number: int) -> None:
        signals.append(number)
        if len(signals) == 1:  # A second signal must not interrupt the cleanup.
            main.cancel()

    for number in (*stop_signals(), signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, cancel, number)
    return signals


async def _exec(
    command: str,
    cluster: ProcessCluster,
    connection_file: Path | None,
    page_server: PageServer | None,
    **variables: str,
) -> int:
    path = (connection_file or cluster.connection_file).resolve()
    environment = {**os.environ, **variables, "QUORUMVAULT_CONNECTION": str(path)}
    if page_server is not None:
        environment["QUORUMVAULT_DEMO_URL"] = page_server.url
    process = await asyncio.create_subprocess_shell(command, env=environment)
    try:
        code = await process.wait()
    except asyncio.CancelledError:
        process.terminate()
        await process.wait()
        raise
    return code if code >= 0 else 128 - code
