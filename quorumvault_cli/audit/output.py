"""What `audit show` and `audit verify` print."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from quorumvault_cli.options import Format
from quorumvault_cli.output import print_json, strict_line, table

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from node.audit.lines import Line
    from quorumvault_admin.audit.merge import Group
    from quorumvault_admin.audit.verify import Chain, Finding

SHOWN_FINDINGS: Final = 50
_HIDDEN: Final = ("call", "certificate", "certificates", "signature", "sha256", "peers")


def render(line: Line) -> str:
    """Format an audit line as one line of text that is safe for a terminal."""
    details = line.details or {}
    facts = [f"{name}={value}" for name, value in details.items() if name not in _HIDDEN]
    if line.record is not None:
        who = f"{line.tenant} {line.account}" if line.account else f"record {line.record}"
        left = "" if line.guesses_remaining is None else f", guesses left: {line.guesses_remaining}"
        text = who + left + (f", {line.reason}" if line.reason else "")
        if line.undo_until:
            text += f", undo_until={line.undo_until}"
        if facts:
            text += f"; asked at node {line.node}: {' '.join(facts)}"
        elif line.kind != "locked":  # The vault does that by itself.
            text += "; caller unknown"
    elif line.kind == "gap":
        text = f"node {line.node}: shard {line.shard}, entries after {line.after} to {line.index}"
    else:
        where = f"node {line.node}" if line.node else "directory"
        actor = f", {line.actor}" if line.actor else ""
        text = " ".join(filter(None, (f"{where}{actor}:", str(details.get("call", "")), *facts)))
    return strict_line(f"{line.date}  {line.kind:<12}  {text.removesuffix(':')}")


def show_counts(counts: Sequence[tuple[Group, int]], output: Format) -> None:
    """Print the number of audit lines for each combination of kind, tenant and issuer."""
    if output is Format.JSON:
        for group, count in counts:
            print_json({"count": count, **group._asdict()})
    elif counts:
        rows = [(count, *group) for group, count in counts]
        for text in table(("count", "kind", "tenant", "issuer"), rows):
            typer.echo(strict_line(text))


def show_verdict(
    verdict: str, chains: Iterable[Chain], findings: Sequence[Finding], output: Format
) -> None:
    """Print the result of `audit verify`: the trails, the findings and the verdict.

    The worst findings come first.
    """
    head = ("node", "life", "first", "last", "signed", "time")
    rows = [
        (c.first.node, c.first.life, c.first.seq, c.last.seq, c.signed, c.last.time) for c in chains
    ]
    findings = sorted(findings, key=lambda each: each.level)
    if output is Format.JSON:
        trails = [dict(zip(head, row, strict=True)) for row in rows]
        found = [each._asdict() for each in findings]
        print_json({"verdict": verdict, "trails": trails, "findings": found})
        return
    texts = [f"{level}: {text}" for level, text in findings[:SHOWN_FINDINGS]]
    if len(findings) > SHOWN_FINDINGS:
        texts.append(f"... and {len(findings) - SHOWN_FINDINGS} more; -o json lists all")
    short = [(row[0] or "directory", row[1][:8] or None, *row[2:]) for row in rows]
    for text in (*table(head, short), "", *texts, f"the audit trail is {verdict}"):
        typer.echo(strict_line(text))
