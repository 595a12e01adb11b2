"""``quorumvault config``: validate a node's configuration, and show the effective values.

The output needs no redaction: the configuration has the path of the PIN file, not the PIN.
"""

from __future__ import annotations

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from quorumvault_cli.certs import warn_if_too_long
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import NodeConfig
from quorumvault_cli.output import print_json, print_message

if TYPE_CHECKING:
    from node.config.effective import Loaded, Setting

app = typer.Typer(no_args_is_help=True)

DEFAULT: Final = "default"
"""The source of a setting that has its default value. This repeats the constant in
node.config.effective, which is slow to import."""


class ConfigFormat(StrEnum):
    """Output formats."""

    TOML = "toml"
    JSON = "json"


@app.command("validate")
def validate(
    config: NodeConfig,
    strict: Annotated[
        bool,
        typer.Option("--strict", description="Treat warnings as errors. Use it before a restart."),
    ] = False,
    offline: Annotated[
        bool, typer.Option("--offline", description="Do not ask DNS, sinks and webhooks.")
    ] = False,
) -> None:
    """Check a node's TOML file, its environment variables and the keys of its tenants.

    It refuses a change that would hide a tenant's accounts. It warns if the cluster file,
    `withdrawn.json` or a certificate is unusable, if a listener's address differs from the cluster
    file, or if the next start lacks the room to move or convert the stores.
    """
    from cluster.membership import cluster_file
    from node import withdrawals
    from node.config import account_names, preflight
    from quorumvault_admin.doctor import gather, ip_versions
    from quorumvault_engines.inputs import InputError

    loaded = _load(config, probe=not offline).config
    in_use = account_names.remembered(loaded.data_dir)
    for line in account_names.unconfirmed(in_use, loaded.tenants).values():
        raise Failure(f"configuration {config}: {line}", Exit.USAGE)
    problems = list(preflight.problems(loaded))
    try:
        withdrawals.read(loaded.cluster_file.parent)
    except InputError as error:
        problems.append(str(error))
    if not problems:
        cluster = cluster_file.load(loaded.cluster_file)
        if (move := gather.move(loaded, cluster.shards)) and move.refusal:
            problems.append(move.refusal)
        gaps = () if offline else ip_versions.gaps(loaded, cluster.node(loaded.node_id))
        problems += [f"{each.found}; {each.next_step}" for each in gaps if each.is_unreachable]
    if strict and problems:
        raise Failure(f"configuration {config}: {problems[0]}", Exit.USAGE)
    for each in problems:
        print_message(f"warning: {each}")
    # The node serves with such a certificate, so even --strict must not prevent its restart.
    for path in filter(None, (loaded.tls.cert_file, loaded.clients.cert_file)):
        warn_if_too_long(path)
    result = "is well-formed, but the node may not serve with it" if problems else "is valid"
    print_message(f"{config}: the configuration of node {loaded.node_id} {result}")


@app.command("show")
def show(
    config: NodeConfig,
    effective: Annotated[
        bool, typer.Option("--effective", description="Also show default values.")
    ] = False,
    output: Annotated[
        ConfigFormat, typer.Option("--output", "-o", description="Output format.")
    ] = ConfigFormat.TOML,
) -> None:
    """Show the configuration of a node, with the source of each value."""
    rows = [row for row in _load(config).settings if row.source != DEFAULT or effective]
    if output is ConfigFormat.JSON:
        print_json({row.key: {"value": row.value, "from": row.source} for row in rows}, indent=2)
    else:
        typer.echo(_toml(rows), nl=False)


def _load(path: Path, *, probe: bool = False) -> Loaded:
    import asyncio

    from node.config import effective
    from node.config.node_toml import ConfigError

    with failing({ConfigError: Exit.USAGE}):
        loaded = effective.load(path)
        if probe and (loaded.config.sinks or loaded.config.subscriptions):
            from node.delivery.probe import probe_receivers

            asyncio.run(probe_receivers(path, loaded.config))
        return loaded


def _toml(rows: list[Setting]) -> str:
    """An equivalent configuration file, with the source of each value in a comment."""
    import tomlkit

    from node.config.schema import ARRAYS

    settings: dict[str, Any] = {}
    for row in rows:
        *path, name = row.key.split(".")
        table = settings
        for part in path:
            table = table.setdefault(part, {})
        table[name] = tomlkit.item(row.value).comment(row.source)
        table[name].trivia.comment_ws = "  "
    arrays = {name: list(settings[name].values()) for name in ARRAYS if name in settings}
    return tomlkit.dumps(settings | arrays)
