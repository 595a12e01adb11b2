"""``quorumvault audit``: export, show, verify and prune the audit trail."""

from __future__ import annotations

import datetime as dt
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.audit.output import render, show_counts, show_verdict
from quorumvault_cli.completion import node_ids
from quorumvault_cli.exits import Exit, Failure, exit_code_of_nodes, failing
from quorumvault_cli.options import AdminConnection, Format, Output, OutputLines, Yes
from quorumvault_cli.output import print_json, print_message, print_warning, strict_line
from quorumvault_engines.inputs.times import parse_time

if TYPE_CHECKING:
    from quorumvault_admin.audit.reader import Reader

app = typer.Typer(no_args_is_help=True)

Files = Annotated[
    list[Path] | None,
    typer.Argument(
        metavar="[FILE]...",
        description="Files from `audit export` or from a sink, in any order, also in gzip.",
        show_default="ask the nodes",
    ),
]
Connection = Annotated[
    Path | None,
    typer.Option(envvar="QUORUMVAULT_CONNECTION", description="An operator's connection file."),
]
OneNode = Annotated[
    int | None,
    typer.Option(
        ge=1, description="Ask only this node.", show_default="all", autocompletion=node_ids
    ),
]
_EXITS: Final = {"broken": Exit.CONFLICT, "incomplete": Exit.PARTIAL}
_NO_LINE: Final = "no audit line was found: give a file of 'audit export'"


@app.command()
def export(
    connection: Connection = None,
    node: OneNode = None,
    after: Annotated[
        int,
        typer.Option(
            ge=0, description="Export only the lines after this line number. Needs --node."
        ),
    ] = 0,
    data_dir: Annotated[
        Path | None, typer.Option(description="Read the data directory of a stopped node instead.")
    ] = None,
) -> None:
    """Print each node's audit trail as JSON lines, ending with a signed checkpoint."""
    from node.audit import stopped
    from node.audit.database import TrailError
    from quorumvault_admin.audit.reader import Reader

    if after and node is None:
        raise Failure("--after needs --node: each node numbers its own lines", Exit.USAGE)
    if data_dir is not None:
        if node is not None:
            raise Failure("give --node or --data-dir, not both", Exit.USAGE)
        with failing({TrailError: Exit.USAGE}):
            sys.stdout.buffer.writelines(data + b"\n" for data in stopped.read(data_dir))
        return
    if connection is None:
        raise Failure("give --connection, or --data-dir for a stopped node", Exit.USAGE)
    reader = Reader([], connection, node, print_message)
    sys.stdout.buffer.writelines(data + b"\n" for _, data in reader.rows(after))
    _exit_if_unanswered(reader)


@app.command()
def show(
    files: Files = None,
    connection: Connection = None,
    node: OneNode = None,
    kind: Annotated[
        list[str] | None,
        typer.Option(description="Show only this kind of line.", show_default="all but checkpoint"),
    ] = None,
    tenant: Annotated[
        str | None, typer.Option(description="Show only this tenant's lines.")
    ] = None,
    account: Annotated[
        str | None,
        typer.Option(
            metavar="ID", description="Show the history of this record id or account hash."
        ),
    ] = None,
    since: Annotated[
        str | None,
        typer.Option(
            metavar="DATE",
            description="Show only lines from this day in UTC on, or from this time with its zone.",
        ),
    ] = None,
    last: Annotated[
        int, typer.Option(ge=0, description="How many lines to show; 0 shows all.")
    ] = 100,
    count: Annotated[
        bool,
        typer.Option("--count", description="Count all matching lines by kind, tenant and issuer."),
    ] = False,
    output: OutputLines = Format.TABLE,
) -> None:
    """Merge the audit trails of all nodes by time, and show them without verifying them.

    An account's event appears once, even if several nodes logged it, with who asked for it. With
    --account or --count, the command also says what the result may lack.
    """
    import msgspec

    from node.audit.lines import KINDS
    from node.audit.search import Search
    from quorumvault_admin.audit import merge
    from quorumvault_admin.audit.reader import Reader

    if unknown := set(kind or ()) - set(KINDS):
        raise Failure(f"--kind {min(unknown)!r} is unknown: use {', '.join(KINDS)}", Exit.USAGE)
    account = None if account is None else account.strip().lower()
    if account is not None and not re.fullmatch(r"([0-9a-f]{32}){1,2}", account):
        raise Failure(
            "--account takes a record id of 64 hex digits or an account hash of 32, because the"
            " vault knows no names: the tenant gets the id with 'quorumvault record status'",
            Exit.USAGE,
        )
    search = Search(
        account=account,
        kind=tuple(sorted(set(kind or ()))),
        tenant=tenant,
        since="" if since is None else _as_in_lines(_moment("--since", since)),
        brief=count and account is None,
    )
    reader, coverage = Reader(files or [], connection, node, print_message), merge.Coverage(search)
    lines = coverage.matching(reader.search(search, 0 if count else last))
    if count:
        found = merge.count(lines)
        show_counts(found, output)
        is_empty, doubts = not found, [*coverage.doubts()]
    else:
        merged = merge.Merge(lines, last, one_account=account is not None)
        for line in merged.lines:
            if output is Format.JSON:
                print_json(msgspec.to_builtins(line))
            else:
                typer.echo(render(line))
        shards = {line.shard for line in merged.lines}
        is_empty, doubts = not merged.lines, [*merged.doubts(), *coverage.doubts(shards)]
    if files and not coverage.firsts:
        raise Failure(_NO_LINE, Exit.USAGE)
    if count or account is not None:
        if is_empty and coverage.firsts:
            print_message("no event matches: check the filters, the vault and any warning below")
        for doubt in doubts:
            print_warning(doubt)
    _exit_if_unanswered(reader)


@app.command()
def verify(
    files: Files = None,
    connection: Connection = None,
    node: OneNode = None,
    ca: Annotated[
        list[Path] | None,
        typer.Option(description="A current or former CA certificate of the vault."),
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Check that the audit trails are signed, and that no line was removed, altered or moved.

    If you give --connection as well as files, it also compares the end of each trail with the
    node's own copy. The exit code is 8 if a trail is broken. It is 9 if the start or end of a trail
    is missing or unsigned, if lines in between were pruned, or if a node does not answer.
    """
    from quorumvault_admin.audit.reader import Reader

    reader = Reader(files or [], connection, node, print_message)
    chains, findings = reader.verify(ca or [])
    if not chains:
        _exit_if_unanswered(reader)
        raise Failure(_NO_LINE, Exit.USAGE)
    levels = {each.level for each in findings}
    verdict = next((level for level in _EXITS if level in levels), "intact")
    show_verdict(verdict, chains, findings, output)
    raise typer.Exit(_EXITS.get(verdict, Exit.OK))


@app.command()
def prune(
    connection: AdminConnection,
    before: Annotated[
        str,
        typer.Option(
            metavar="DATE",
            description="A day in UTC, such as 2026-06-01, or a time with its zone. "
            "Its own lines stay.",
        ),
    ],
    node: OneNode = None,
    trust_clock: Annotated[
        bool,
        typer.Option("--trust-clock", description="Also prune a node whose clock seems wrong."),
    ] = False,
    yes: Yes = False,
    output: Output = Format.TABLE,
) -> None:
    """Permanently remove the lines that the nodes wrote before a date.

    The trails record the removal, and still verify. A node refuses a date in its future, and keeps
    the lines that one of its sinks has not received. The exit code is 4 if only some nodes have
    pruned their trails, or if older lines are left.
    """
    from quorumvault_admin.audit.pruning import Pruning
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.errors import AdminError
    from quorumvault_cli.terminal import can_ask, confirm_or_cancel

    cutoff, client = _moment("--before", before), AdminClient.from_connection(connection)
    nodes = list(client.nodes) if node is None else [node]
    client.require(nodes[0])
    if not yes:
        if not can_ask():
            raise Failure("without a terminal, pruning needs --yes", Exit.USAGE)
        when = f"{cutoff:%Y-%m-%d %H:%M:%S} UTC"
        confirm_or_cancel(f"Vault {client.name}: remove the audit lines from before {when}?")
    pruning = Pruning(client, cutoff, ClockCheck(print_warning, trust_clock))
    rows, failures = [], []
    for each in nodes:
        try:
            done = pruning.prune(each)
            rows.append({"node": each, "removed": done.removed, "oldest": done.oldest})
            if output is not Format.JSON:
                text = f"lines removed: {done.removed:,}; the trail now begins at {done.oldest}"
                typer.echo(strict_line(f"{client.label(each)}: {text}"))
            pruning.confirm(each, done)
        except AdminError as error:
            print_message(str(error))
            failures.append(error)
    if output is Format.JSON:
        print_json({"nodes": rows})
    raise typer.Exit(exit_code_of_nodes(failures, len(nodes)))


def _moment(option: str, text: str) -> dt.datetime:
    """Parse an option's date or time, and return it in UTC.

    A time of day must have a time zone, because the nodes may be in different zones.
    """
    with suppress(ValueError, OverflowError):
        if (typed := parse_time(text)).is_day:
            return typed.start.replace(tzinfo=dt.UTC)
        if typed.start.tzinfo:
            return typed.start.astimezone(dt.UTC)
    raise Failure(
        f"{option} {text[:40]!r}: give a day such as 2026-06-01, or a time with its zone, such as "
        "2026-06-01T18:30:00Z",
        Exit.USAGE,
    )


def _as_in_lines(moment: dt.datetime) -> str:
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _exit_if_unanswered(reader: Reader) -> None:
    if reader.unanswered:
        raise typer.Exit(exit_code_of_nodes(reader.unanswered.values(), len(reader.nodes)))
