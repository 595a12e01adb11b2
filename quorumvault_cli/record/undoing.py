"""`quorumvault record undo`: brings back the deleted keys of one account or of a list.

It acts for the tenant's backend, so it uses no state file.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import shlex
from collections import Counter
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import typer

from quorumvault.connection import ConnectionFileError, Located, VaultMap
from quorumvault.errors import Conflict, NotRegistered, VaultError
from quorumvault.vault import AsyncVault
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import TextFormat
from quorumvault_cli.output import print_json, print_message, strict_line
from quorumvault_cli.terminal import source_path
from quorumvault_cli.vault_access import disable_core_dumps, report_unused_pins, vault_access
from quorumvault_cli.vault_errors import exit_code
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import MARK, place, read_text
from quorumvault_engines.inputs.times import parse_time
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault_cli.options import VaultOptions

MAX_LIST_BYTES: Final = 64 << 20
MAX_NAME_BYTES: Final = 255
"""The vault refuses a token with a longer name."""
AT_ONCE: Final = 32
"""The accounts that are being asked at any moment."""


class Report(NamedTuple):
    """What has become of one account's key, and the exit code if this is the only account."""

    result: str
    message: str
    code: Exit = Exit.OK


_NOT_ASKED: Final = Report("failed", f"not asked, because the first {AT_ONCE} accounts have failed")


def read_accounts(source: str) -> list[str]:
    """Read the account names from a file with one name on each line, and drop duplicates.

    Names stay as written, except that surrounding spaces and CSV quotes are removed.
    """
    path = source_path(source)
    where, names = place(path, "--accounts"), []
    for number, line in enumerate(read_text(path, "--accounts", MAX_LIST_BYTES).split("\n"), 1):
        name = line.lstrip(MARK).strip()  # Joined files have a mark at each beginning.
        if quoted := re.fullmatch(r'"((?:[^"]|"")*)"', name):
            name = quoted[1].replace('""', '"')
        elif re.search("[,;]", name):
            raise InputError(
                f"{where}: line {number} seems to have several columns; keep only the accounts'"
                " names, and put a name with a comma or semicolon in double quotes"
            )
        if len(name.encode()) > MAX_NAME_BYTES or re.search(r"[\x00-\x1f]", name):
            raise InputError(
                f"{where}: line {number} has a tab, a control character or over {MAX_NAME_BYTES}"
                " bytes; write one account's name on each line"
            )
        names.append(name)
    if not any(names):
        raise InputError(f"{where} has no account; write one account's name on each line")
    return list(dict.fromkeys(filter(None, names)))


def undo(
    options: VaultOptions, accounts: str | None, since: str | None, output: TextFormat
) -> None:
    """Undo the deletions, report on each account, and end with the worst result's exit code."""
    disable_core_dumps()
    report_unused_pins(options)
    try:
        with failing({InputError: Exit.USAGE, ValueError: Exit.USAGE}):
            start = None if since is None else _start(since)
            names = [options.account] if accounts is None else _listed(options, accounts)
            reports = asyncio.run(_Run(options, start, output).undo_all(names))
    except VaultError as error:
        raise Failure(str(error), exit_code(error)) from error
    counts = Counter(each.result for each in reports)
    if accounts is not None:
        print_message(", ".join(f"{result}: {count}" for result, count in sorted(counts.items())))
    if failure := next((each for each in reports if each.result == "failed"), None):
        code = failure.code if len(counts) == 1 else Exit.PARTIAL
        raise Failure("an account has failed; remove the cause, and repeat the command", code)
    raise typer.Exit(min((each.code for each in reports if each.code), default=Exit.OK))


def _start(text: str) -> datetime:
    """Parse `--since`, which must be a past time with a time zone.

    No zone is assumed, because a wrong one could bring back keys that their owners deleted on
    purpose.
    """
    start = None
    with contextlib.suppress(ValueError, OverflowError):
        if (given := parse_time(text).start).tzinfo:
            start = given.astimezone(UTC)
    where, now = f"--since {text[:40]!r}", datetime.now(UTC)
    if start is None:
        raise InputError(f"{where}: give a past time with its zone, such as 2026-12-24T18:30:00Z")
    if start > now:
        raise InputError(
            f"{where} is ahead of this computer's clock, which shows {timestamp(now.timestamp())};"
            " check the time's zone, or set the clock if it is slow"
        )
    return start


def _listed(options: VaultOptions, source: str) -> list[str]:
    """Read the account names from the file of `--accounts`.

    The options are checked first, because they must provide a separate token for each account.
    """
    file, single = options.connection_file, options.token_file or options.previous_token_file
    if file is None or options.account or single:
        raise InputError(
            "--accounts needs --connection with the tenant's key or with --token-command, and"
            " excludes --account and token files"
        )
    ranges = VaultMap(file).ranges().values()
    if options.token_command and any(isinstance(each.previous, Located) for each in ranges):
        raise InputError(
            f"{file} names a previous vault, whose tokens --token-command cannot give: put the"
            " tenant's keys into the file, or use the Python SDK"
        )
    return read_accounts(source)


class _Run:
    """One run of `record undo`, which handles many accounts over shared connections."""

    def __init__(self, options: VaultOptions, since: datetime | None, output: TextFormat) -> None:
        self._options, self._since, self._output = options, since, output
        self._clients: dict[object, AsyncVault] = {}
        """The first client that was created for each vault. Later clients share its connections."""
        self._closing = contextlib.AsyncExitStack()

    async def undo_all(self, names: Sequence[str | None]) -> list[Report]:
        """Print each report as soon as it is known."""
        waiting, reports, has_answer = iter(names), list[Report](), False

        async def work() -> None:
            nonlocal has_answer
            for name in waiting:
                is_hopeless = len(reports) >= AT_ONCE and not has_answer
                report = _NOT_ASKED if is_hopeless else await self._undo(name)
                has_answer |= report.result != "failed"
                reports.append(report)
                self._print(name, report)

        async with self._closing:
            await asyncio.gather(*(work() for _ in range(AT_ONCE)))
        return reports

    def _print(self, name: str | None, report: Report) -> None:
        if self._output is TextFormat.JSON:
            print_json({"account": name, "result": report.result, "message": report.message})
        else:
            account = name or "the token's account"
            typer.echo(strict_line(f"{report.result:<11}  {account}: {report.message}"))

    async def _undo(self, name: str | None) -> Report:
        try:
            status = await (await self._client(name)).undo_deletion(since=self._since)
        except Conflict as error:
            return Report("newer-key", str(error), Exit.CONFLICT)
        except NotRegistered as error:
            return Report("gone", str(error), Exit.NOT_FOUND)
        except ConnectionFileError:
            raise
        except VaultError as error:
            return Report("failed", str(error), exit_code(error))
        except typer.BadParameter as error:
            if self._options.token_command is None:
                raise
            return Report("failed", str(error), Exit.USAGE)  # such as another account's token
        if status.deleted_at is not None:
            return Report("left-hidden", f"deleted at {timestamp(status.deleted_at.timestamp())}")
        return Report("back", f"{status.guesses_remaining} of {status.limit} guesses remain")

    async def _client(self, name: str | None) -> AsyncVault:
        options = replace(self._options, account=name)
        if options.token_command is None:
            if self._clients:
                return next(iter(self._clients.values())).for_account(name, state_file=None)
            arguments = vault_access(options).arguments
        else:
            export = f"export QUORUMVAULT_ACCOUNT={shlex.quote(name or '')}\n"
            options = replace(options, token_command=export + options.token_command)
            arguments = (await asyncio.to_thread(vault_access, options)).arguments
        if shared := self._clients.get(vault := arguments.get("cluster_id")):
            return shared.for_account(token=arguments["token"], state_file=None)
        self._clients[vault] = AsyncVault(**arguments, state_file=None, timeout_s=options.timeout)
        return await self._closing.enter_async_context(self._clients[vault])
