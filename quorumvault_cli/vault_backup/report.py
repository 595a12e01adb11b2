"""Prints the results and warnings of `cluster backup`, which also form the backup service's log."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING

import typer

from quorumvault.storage.errors import BackupError
from quorumvault_cli.backup import errors
from quorumvault_cli.backup.output import plural
from quorumvault_cli.options import Format
from quorumvault_cli.output import one_line, print_json
from quorumvault_cli.terminal import say
from quorumvault_cli.vault_backup.listing import facts_of
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault_admin.vault_backup.fetch import EndedRound
    from quorumvault_admin.vault_backup.job import BackupResult
    from quorumvault_admin.vault_backup.retention import Pruned


class BackupReport:
    """Prints results on stdout and messages on stderr; implements `ServiceLog`."""

    def __init__(self, output: Format, *, timed: bool) -> None:
        """With `timed`, each line begins with the time, as in a log."""
        self._output = output
        self._timed = timed
        self._known_problems: dict[str, list[str]] = {}

    def log(self, text: str) -> None:
        """Print a message."""
        say(self._line(text))

    def warn(self, *problems: object) -> None:
        """Print each problem once."""
        for problem in dict.fromkeys(map(str, problems)):
            say(self._line(one_line(f"Warning: {problem}")), style="yellow")

    def run_ended(self, result: BackupResult) -> None:
        """Print the result of a run that stored a backup and the lists of endings."""
        self.warn(*result.failures, *result.pruned.failures, *result.ended.failures)
        lines, facts = _backup_result(result.summary, result.pruned)
        more_lines, more_facts = _ended_result(result.ended)
        self._show(lines + more_lines, facts | more_facts)

    def lists_stored(self, ended: EndedRound) -> None:
        """Print the result of a run that stored only the lists of endings."""
        self.warn(*ended.failures)
        self._show(*_ended_result(ended))

    def backup_stored(self, summary: BackupSummary, pruned: Pruned) -> None:
        """Print a backup that the service has stored."""
        self._show(*_backup_result(summary, pruned))

    def storage_had_no_backup(self) -> None:
        """Say why the service made a backup before one was due."""
        self.log("The storage had no backup of the current vault, so one was made at once.")

    def task_ran(self, task: str, problems: Sequence[Exception]) -> None:
        """Print a problem of the service when it first appears, and a line when all are gone."""
        known = self._known_problems.get(task, [])
        lines = [
            f"{task}: {errors.message(each) if isinstance(each, BackupError) else each}"
            for each in problems
        ]
        self.warn(*(each for each in lines if each not in known))
        if known and not lines:
            self.log(f"The {task} work again.")
        self._known_problems[task] = lines

    def _show(self, lines: list[str], facts: dict[str, object]) -> None:
        if self._output is Format.JSON:
            print_json(facts)
        else:
            typer.echo("\n".join(map(self._line, lines)))

    def _line(self, text: str) -> str:
        return f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%M:%SZ} {text}" if self._timed else text


def _backup_result(summary: BackupSummary, pruned: Pruned) -> tuple[list[str], dict[str, object]]:
    contents = f"{plural(summary.records, 'record')}, {size(summary.size)}"
    lines = [f"Stored backup {summary.id} of node {summary.node}: {contents}."]
    if not summary.barrier:
        lines.append("No quorum was asked, so it may lack the latest changes.")
    if pruned.removed:
        lines.append(f"Removed {plural(len(pruned.removed), 'older backup')}.")
    lines += [f"Kept {backup_id}: {why}." for backup_id, why in pruned.spared.items()]
    return lines, facts_of(summary) | {"removed": pruned.removed, "spared": pruned.spared}


def _ended_result(ended: EndedRound) -> tuple[list[str], dict[str, object]]:
    nodes = [each.node for each in ended.stored]
    line = f"Stored the ended registrations of {plural(len(nodes), 'node')}."
    return [line], {"ended_nodes": nodes, "ended_complete": ended.complete}
