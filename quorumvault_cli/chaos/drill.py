"""``quorumvault chaos drill``: check a running vault while its operator injects faults."""

from __future__ import annotations

import asyncio
import signal
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.chaos.files import STDOUT, HtmlFile, check_writable, write_html
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import TenantConnection, TextFormat, TextOutput
from quorumvault_cli.output import print_message
from quorumvault_cli.probe import ProbeKey

if TYPE_CHECKING:
    from chaos.drill.run import Drill
    from chaos.drill.verdict import DrillReport

EXITS: Final = {"passed": Exit.OK, "failed": Exit.UNEXPECTED, "inconclusive": Exit.PARTIAL}
COLOURS: Final = {"serving": "green", "slow": "yellow", "refusing": "yellow", "no answer": "red"}
ROW_EVERY_S: Final = 5.0
"""A row is also printed when a node's state changes, but at most once a second."""


def drill(
    connection: TenantConnection,
    *,
    key: ProbeKey = None,
    duration: Annotated[
        int, typer.Option(ge=1, le=3_600, description="Seconds in which you can inject faults.")
    ] = 120,
    wait: Annotated[
        int,
        typer.Option(
            ge=1, le=3_600, description="Seconds to wait for the vault at the start and at the end."
        ),
    ] = 60,
    name: Annotated[
        str | None,
        typer.Option(
            description="Use the accounts drill-NAME-1 to drill-NAME-10.", show_default="random"
        ),
    ] = None,
    html: HtmlFile = None,
    output: TextOutput = TextFormat.TEXT,
) -> None:
    """Check a running vault while you inject faults with your own tools.

    The drill injects no fault, and uses only ten accounts of its own. It reports whether a guess
    was gained or a key lost, and how long each outage was. The exit code is 1 if a safety rule was
    broken, and 9 if the drill is inconclusive. An outage alone does not fail it.
    """
    import msgspec

    from chaos.drill.report import as_page, as_text
    from chaos.drill.run import Drill, account_prefix
    from chaos.page.document import as_html
    from quorumvault.connection import NoTenantKeyError
    from quorumvault.errors import VaultError
    from quorumvault_admin.probe.rounds import load_connection
    from quorumvault_engines.inputs.keys import read_private_key

    prefix = account_prefix(name)
    check_writable(html)
    if key is not None:
        read_private_key(key, "--key")  # so that an error names the option
    with failing({VaultError: Exit.USAGE}):
        try:
            vault = load_connection(connection, key, None)
        except NoTenantKeyError as error:
            message = f"{connection} has no tenant's key; add --key with the probe's private key"
            raise Failure(message, Exit.USAGE) from error
    report = asyncio.run(_run(Drill(vault, prefix, _LiveTable(), seconds=duration, wait_s=wait)))
    unwritten: list[str] = []
    if html is not None:
        write_html(html, as_html(as_page(report)), unwritten)
    print_message("")
    text = msgspec.json.encode(report).decode() if output is TextFormat.JSON else as_text(report)
    typer.echo(text, err=html == STDOUT)
    if unwritten:
        raise Failure(unwritten[0], EXITS[report.verdict] or Exit.PARTIAL)
    raise typer.Exit(EXITS[report.verdict])


async def _run(one: Drill) -> DrillReport:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            asyncio.get_running_loop().add_signal_handler(number, one.interrupt)
    return await one.run()


class _LiveTable:
    """Prints the drill's progress on stderr as new rows, so that earlier rows stay visible."""

    def __init__(self) -> None:
        self._states: list[str] = []
        self._printed_s = -ROW_EVERY_S

    def say(self, text: str) -> None:
        """Print a line, and ignore errors.

        An injected fault may disconnect the terminal, and the drill must still clean up.
        """
        with suppress(OSError):
            print_message(text)

    def tick(self, drill: Drill) -> None:
        """Print a row if one is due."""
        from chaos.timeline import clock

        states: list[str] = list(map(drill.vault.state_now, drill.vault.names))
        if drill.elapsed_s - self._printed_s < (ROW_EVERY_S if states == self._states else 1):
            return
        names = [each.ljust(max(map(len, COLOURS))) for each in drill.vault.names.values()]
        if not self._states:
            # Without a terminal, as under `docker compose run -T`, only a wrapper gets the key.
            if sys.stderr.isatty():
                self.say("Ctrl-C ends it early.")
            self.say(f"\n time  {'  '.join(names)}  calls")
        self._states, self._printed_s = states, drill.elapsed_s
        cells = [
            typer.style(state.ljust(len(name)), fg=COLOURS[state])
            for state, name in zip(states, names, strict=True)
        ]
        self.say(f"{clock(drill.elapsed_s * 1000):>5}  {'  '.join(cells)}  {_calls(drill)}")


def _calls(one: Drill) -> str:
    now, accounts = time.monotonic(), one.accounts
    text = f"{sum(each.completed for each in accounts)} done"
    if waiting := sum(now - (each.waiting_since or now) > 1 for each in accounts):
        text += f", {waiting} waiting"
    if wrong := sum(bool(each.expect.broken) for each in accounts):
        text += typer.style(f", {wrong} WRONG", fg="red")
    return text
