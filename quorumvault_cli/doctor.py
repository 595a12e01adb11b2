"""``quorumvault doctor``: check one node on its machine, or a running vault, with next steps."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault_cli import pasting
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import Format, Output
from quorumvault_cli.output import one_line, print_json, print_warning

if TYPE_CHECKING:
    from quorumvault_admin.doctor.facts import Finding


def doctor(
    context: typer.Context,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config",
            "-c",
            description="Check the local node with this TOML file.",
            dir_okay=False,
        ),
    ] = None,
    online: Annotated[
        bool,
        typer.Option("--online", description="Check the running vault that --connection names."),
    ] = False,
    connection: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORUMVAULT_CONNECTION",
            description="A connection file, whose signing keys are checked. "
            "--online needs an operator's.",
        ),
    ] = None,
    output: Output = Format.TABLE,
    token_file: Annotated[
        Path | None,
        typer.Option(
            description="Check the token in this file against the tenants of --config. "
            "Use - for stdin.",
            allow_dash=True,
        ),
    ] = None,
    alertmanager: Annotated[
        str | None,
        typer.Option(
            envvar="QUORUMVAULT_ALERTMANAGER",
            metavar="URL",
            description="With --online, check that this Alertmanager would notify somebody. "
            "Without this option, doctor asks the one that the connection file names, and its "
            "warnings go to stderr and do not change the exit code.",
        ),
    ] = None,
) -> None:
    """Check a node's machine or a running vault, and say how to fix each problem.

    With --config, it checks the node's files, disk, clock, certificates, ports and HSM, tries the
    PIN once, and prints the seat's public signing key. With --online, it checks the health of all
    nodes and the links between them. You may give both. The exit code is 4 for warnings and 2 for
    failures.
    """
    from msgspec.structs import asdict

    if token_file is not None and config is None:
        raise Failure("--token-file needs the tenants of a node: add --config FILE", Exit.USAGE)
    if online and connection is None:
        raise Failure(
            "--online needs the vault's connection file: add --connection FILE", Exit.USAGE
        )
    if not online and config is None:
        raise Failure(
            "give --config FILE for this machine's node, or --online --connection FILE for a "
            "running vault",
            Exit.USAGE,
        )
    source = context.get_parameter_source("connection")
    if not online and source is not None and source.name == "ENVIRONMENT":
        connection = None  # The variable may name any vault, or a file that only root can read.
    token = _read_sample(token_file)
    findings, doubts = _examine(config, token, connection, alertmanager, online=online)
    if output is Format.JSON:
        print_json({"findings": [asdict(each) for each in findings]}, indent=2)
    else:
        typer.echo("\n".join(map(line, findings)))
    for each in doubts:
        print_warning(f"{each.check}: {each.found}; {each.next_step}")
    levels = {str(finding.level) for finding in findings}
    if "fail" in levels:
        raise typer.Exit(Exit.USAGE)
    raise typer.Exit(Exit.DEGRADED if "warn" in levels else Exit.OK)


def line(finding: Finding) -> str:
    """Format a finding as `[level] check: result; next step`."""
    sign = {"ok": "[ok]  ", "warn": "[warn]", "fail": "[FAIL]"}[finding.level]
    step = f"; {finding.next_step}" if finding.next_step else ""
    text = " ".join(f"{finding.check}: {finding.found}{step}".split())
    return f"{sign} {pasting.completed(one_line(text))}"


def _read_sample(path: Path | None) -> str | None:
    from quorumvault_engines.inputs.files import read_token

    if path is None:
        return None
    return read_token(None if str(path) == "-" else path, "--token-file")


def _examine(
    config: Path | None,
    token: str | None,
    connection: Path | None,
    alertmanager: str | None,
    *,
    online: bool,
) -> tuple[list[Finding], list[Finding]]:
    """Run the checks, and return the findings and a separate list of warnings.

    The warnings come from the check of Alertmanager, if it ran although --alertmanager was not
    given.
    """
    import datetime as dt

    from quorumvault_admin.client import AdminClient, alertmanager_of, read_content
    from quorumvault_admin.doctor import signing_keys

    findings: list[Finding] = []
    content = listed_keys = None
    if connection is not None:
        content = read_content(connection)
        finding, listed_keys = signing_keys.of_file(content, connection)
        findings.append(finding)
    if config is not None:
        from quorumvault_admin.doctor.examine import examine_node

        findings += examine_node(config, token, listed_keys)
    if online and connection is not None:
        from quorumvault_admin.doctor import alerting, gather_online, judge_online

        nodes = gather_online.gather(AdminClient.from_content(content, connection))
        findings += judge_online.judge(nodes, dt.datetime.now(dt.UTC))
        notifications = alerting.examine(alertmanager or alertmanager_of(content, connection))
        if not alertmanager:
            return findings, [each for each in notifications if each.level != "ok"]
        findings += notifications
    return findings, []
