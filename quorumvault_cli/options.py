"""Command-line options that several commands share."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass, fields
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import typer

from quorumvault._constants import DEFAULT_TIMEOUT_S
from quorumvault_cli.completion import node_ids


class Format(StrEnum):
    """Output formats of the commands for operators."""

    TABLE = "table"
    JSON = "json"


class TextFormat(StrEnum):
    """Output formats of the commands for keys, backups and fault tests."""

    TEXT = "text"
    JSON = "json"


Output = Annotated[Format, typer.Option("--output", "-o", description="Output format.")]
OutputLines = Annotated[
    Format,
    typer.Option("--output", "-o", description="Output format. JSON has one object per line."),
]
TextOutput = Annotated[TextFormat, typer.Option("--output", "-o", description="Output format.")]

AdminConnection = Annotated[
    Path,
    typer.Option(
        "--connection",
        envvar="QUORUMVAULT_CONNECTION",
        description="An operator's connection file.",
    ),
]
TenantConnection = Annotated[
    Path,
    typer.Option(
        "--connection",
        envvar="QUORUMVAULT_CONNECTION",
        description="A connection file with the tenant's private key.",
    ),
]
NodeId = Annotated[
    int, typer.Argument(metavar="NODE", description="The node's id.", ge=1, autocompletion=node_ids)
]
NodeConfig = Annotated[
    Path, typer.Option("--config", "-c", description="The node's TOML file.", dir_okay=False)
]
AuthorityKey = Annotated[
    Path | None,
    typer.Option(
        description="The CA's private key.", show_default="offline/ca.key in DIR", dir_okay=False
    ),
]
TrustClock = Annotated[
    bool,
    typer.Option(
        "--trust-clock",
        description="Go on even if nodes or certificates contradict this machine's clock.",
    ),
]
PasswordFile = Annotated[
    str | None,
    typer.Option("--password-file", description="Read the password from a file; - is stdin."),
]
StorageOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="KEY=VALUE",
        description="A storage setting. KEY:=JSON gives a JSON value; KEY=@FILE reads a "
        "secret from FILE.",
    ),
]
TokenCommandOption = Annotated[
    str | None,
    typer.Option(
        metavar="COMMAND", description="A shell command that prints the account's bearer token."
    ),
]
CheckWords = Annotated[
    bool, typer.Option("--check", description="Only test that the recovery words open the package.")
]
UndoPeriod = Annotated[
    int | None,
    typer.Option(
        ge=1,
        le=604_800,
        description="For tests: the seconds for which a deletion can be undone.",
        show_default="a week",
    ),
]
DryRun = Annotated[bool, typer.Option("--dry-run", description="Only show what would change.")]
Yes = Annotated[bool, typer.Option("--yes", description="Do not ask for confirmation.")]


def _unless_displaced(context: typer.Context, file: Path | None) -> Path | None:
    """Ignore the connection file from $QUORUMVAULT_CONNECTION if `--endpoint` is given.

    That file may name another vault. `--endpoint` is already known here, because the parser handles
    the options of the command line before those of the environment.
    """
    source = context.get_parameter_source("connection_file")
    is_inherited = source is not None and source.name == "ENVIRONMENT"
    return None if is_inherited and context.params.get("endpoint") else file


@dataclass(frozen=True, kw_only=True)
class VaultOptions:
    """Where the vault is, and for which account."""

    connection_file: Annotated[
        Path | None,
        typer.Option(
            "--connection",
            envvar="QUORUMVAULT_CONNECTION",
            description="The vault's connection file.",
            callback=_unless_displaced,
        ),
    ] = None
    account: Annotated[str | None, typer.Option(description="The account's name.")] = None
    endpoint: Annotated[
        list[str] | None,
        typer.Option(
            description="A node's URL, https://host:port. Repeat it for each data center."
        ),
    ] = None
    ca: Annotated[
        Path | None,
        typer.Option(description="The vault's CA certificate, in PEM."),
    ] = None
    token_file: Annotated[
        Path | None, typer.Option(description="A file with the account's bearer token.")
    ] = None
    token_command: TokenCommandOption = None
    previous_token_file: Annotated[
        Path | None,
        typer.Option(description="The old vault's token, while keys move to a new vault."),
    ] = None
    timeout: Annotated[
        float,
        typer.Option(ge=1.0, description="Seconds to wait for the vault, including retries."),
    ] = DEFAULT_TIMEOUT_S


@dataclass(frozen=True, kw_only=True)
class RecordOptions(VaultOptions):
    """The options of `quorumvault record`: the vault, the account, and its state file."""

    state: Annotated[
        Path | None,
        typer.Option(
            description="The file in which an interrupted call is saved.",
            show_default="one per account under XDG_STATE_HOME",
        ),
    ] = None
    output: TextOutput = TextFormat.TEXT


def with_options(command: Callable[..., None]) -> Callable[..., None]:
    """Decorate a command, so that each field of its first parameter's dataclass is an option."""
    first, *others = inspect.signature(command, eval_str=True).parameters.values()
    kind = first.annotation
    names = [field.name for field in fields(kind)]
    shared = inspect.signature(kind).parameters
    types = get_type_hints(kind, include_extras=True)

    def run(**given: Any) -> None:
        options = kind(**{name: given.pop(name) for name in names})
        command(options, **given)

    parameters = [
        each.replace(kind=inspect.Parameter.KEYWORD_ONLY)
        for each in (*others, *(shared[name].replace(annotation=types[name]) for name in names))
    ]
    run.__name__, run.__doc__, run.__module__ = (
        command.__name__,
        command.__doc__,
        command.__module__,
    )
    run.__annotations__ = {each.name: each.annotation for each in parameters}
    run.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined] # PEP 362
    return run


ClusterDirectory = Annotated[
    Path, typer.Option("--cluster", description="The cluster directory.", file_okay=False)
]


def checked_grace(seconds: int | None) -> int | None:
    """The callback of `--grace`, which refuses a period that a new vault cannot store."""
    from cluster.membership.cluster_file import ClusterFileError, check_new_grace

    try:
        if seconds is not None:
            check_new_grace(seconds)
    except ClusterFileError as error:
        raise typer.BadParameter(str(error)) from error
    return seconds
