"""``quorumvault conformance``: test a client in any language (docs/protocol/conformance.md)."""

from __future__ import annotations

import signal
import tempfile
from contextlib import ExitStack
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import TextFormat, TextOutput, with_options
from quorumvault_cli.output import one_line, print_json, table

if TYPE_CHECKING:
    from chaos.conformance.trial import Scenario, Verdict
    from cluster.transport.certificates import Authority

PROGRAM_TIMEOUT_S: Final = 120.0
"""The default time limit for the client program. It allows 30 s for an operation, and extra time
for the program to start on a busy machine."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """Which client is tested, and how."""

    command: Annotated[
        str | None,
        typer.Option(
            "--exec",
            description="Run this shell command for each task. "
            "Without it, tasks are served over HTTP.",
        ),
    ] = None
    only: Annotated[
        list[str] | None,
        typer.Option(description="Run only this scenario; * matches any text. Repeatable."),
    ] = None
    skip: Annotated[
        list[str] | None,
        typer.Option(description="Skip this scenario; * matches any text. Repeatable."),
    ] = None
    list_only: Annotated[
        bool, typer.Option("--list", description="List the scenarios and exit.")
    ] = False
    port: Annotated[
        int,
        typer.Option(
            ge=0,
            le=65530,
            description="The port for tasks; the nodes use the next five. 0 picks free ports.",
        ),
    ] = 0
    host: Annotated[
        str,
        typer.Option(description="The name or IPv4 address by which the client reaches 127.0.0.1."),
    ] = "127.0.0.1"
    no_tls: Annotated[
        bool,
        typer.Option(
            "--no-tls", description="Serve plain HTTP, and skip the certificate scenarios."
        ),
    ] = False
    ca_dir: Annotated[
        Path | None,
        typer.Option(
            file_okay=False, description="Keep the test CA in this folder, for later runs."
        ),
    ] = None
    timeout: Annotated[
        int | None,
        typer.Option(
            ge=1,
            le=86_400,
            description="Seconds allowed per task. The default is 120 with --exec, "
            "otherwise no limit.",
        ),
    ] = None
    output: TextOutput = TextFormat.TEXT


@with_options
def conformance(options: Options) -> None:
    """Test a client in any language against an honest and a dishonest vault.

    The client gets each task as JSON and returns its result as JSON; see
    docs/protocol/conformance.md. The exit code is 4 if the client broke a rule of the protocol.
    """
    import msgspec

    from chaos.conformance.contract import OPTIONAL_FEATURES

    scenarios = _matching("--only", options.only or ["*"])
    skipped = _matching("--skip", options.skip or [])
    selected = [
        each
        for each in scenarios
        if each not in skipped and not (options.no_tls and each.needs_tls)
    ]
    _check(options, selected)
    if options.list_only:
        _list(selected, options.output)
        return
    verdicts, features = _run(options, scenarios, selected)
    results = [each.result for each in verdicts]
    counts = {name: results.count(name) for name in ("passed", "failed", "skipped")}
    if options.output is TextFormat.JSON:
        print_json({**counts, "features": features, "scenarios": msgspec.to_builtins(verdicts)})
    else:
        for name, declared in features.items():
            kind = "optional" if name in OPTIONAL_FEATURES else "required"
            typer.echo(f"{kind} feature {name}: {'declared' if declared else 'not declared'}")
        typer.echo(", ".join(f"{count} {name}" for name, count in counts.items()))
    if counts["failed"]:
        raise typer.Exit(Exit.DEGRADED)


def _matching(option: str, patterns: list[str]) -> list[Scenario]:
    from chaos.conformance.scenarios import SCENARIOS

    names: set[str] = set()
    for pattern in (each.strip() for text in patterns for each in text.split(",")):
        found = {each.name for each in SCENARIOS if fnmatchcase(each.name, pattern)}
        if not found:
            raise Failure(f"{option} {pattern!r} matches no scenario; see --list", Exit.USAGE)
        names |= found
    return [each for each in SCENARIOS if each.name in names]


def _check(options: Options, selected: list[Scenario]) -> None:
    if not selected:
        raise Failure("all scenarios are skipped; change --only, --skip or --no-tls", Exit.USAGE)
    if options.command is not None and not options.command.strip():
        raise Failure("--exec is empty; give the command that starts your client", Exit.USAGE)
    if options.no_tls and options.ca_dir:
        raise Failure(
            "with --no-tls there is no certificate authority: leave out --ca-dir", Exit.USAGE
        )


def _host(text: str) -> str:
    from quorumvault_engines.inputs.values import parse_host

    host = parse_host(text, "--host")
    if ":" in host:
        raise Failure("--host: the server has no IPv6; give a name or an IPv4 address", Exit.USAGE)
    return host


def _list(scenarios: list[Scenario], output: TextFormat) -> None:
    if output is TextFormat.JSON:
        rows = [
            {"name": s.name, "situation": s.situation, "rule": s.rule, "see": f"docs/{s.see}"}
            for s in scenarios
        ]
        print_json({"scenarios": rows})
    else:
        lines = table(("SCENARIO", "SITUATION"), [(s.name, s.situation) for s in scenarios])
        typer.echo("\n".join(lines))


def _run(
    options: Options, scenarios: list[Scenario], selected: list[Scenario]
) -> tuple[list[Verdict], dict[str, bool]]:
    """Run the scenarios, and return their verdicts and the client's features.

    The second result says for each feature whether the client declares it. It is empty if the
    client was never asked.
    """
    from chaos.conformance.clients import CannotStartError, Program, Remote
    from chaos.conformance.contract import OPTIONAL_FEATURES, REQUIRED_FEATURES
    from chaos.conformance.listeners import Listeners, PortError
    from chaos.conformance.trial import Trial, ask_for_features
    from chaos.conformance.vault import HonestVault
    from cluster.transport.certificates import CertificateError
    from quorumvault_engines.inputs import InputError

    client = (
        Program(options.command, options.timeout or PROGRAM_TIMEOUT_S)
        if options.command
        else Remote(options.timeout)
    )
    verdicts = []
    try:
        with ExitStack() as stack:
            # The client has its own process group, and must not outlive this process.
            before = signal.signal(signal.SIGTERM, signal.default_int_handler)
            stack.callback(signal.signal, signal.SIGTERM, before)
            folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="quorumvault-"))
            authority = None if options.no_tls else _authority(options.ca_dir)
            listeners = Listeners(HonestVault(), Path(folder), authority, _host(options.host))
            stack.callback(listeners.stop)
            listeners.start(options.port)
            if isinstance(client, Remote):
                url = listeners.listen(client.handle, options.port)
                page = url.replace(f"//{listeners.host}:", "//127.0.0.1:")
                typer.echo(f"Waiting for a client at {url}/task (by hand: {page}/)", err=True)
            declared = cache(lambda: ask_for_features(listeners, client))
            for each in scenarios:
                trial = Trial(each, listeners, client)
                verdicts.append(trial.run(declared, skip=each not in selected))
                if options.output is TextFormat.TEXT:
                    _print(verdicts[-1])
            if isinstance(client, Remote):
                client.finish()
    except CannotStartError as error:
        raise Failure(
            f"cannot start the client ({one_line(str(error))}); check --exec", Exit.USAGE
        ) from error
    except CertificateError as error:
        raise Failure(
            f"--ca-dir {options.ca_dir}: {error}; use a new folder", Exit.USAGE
        ) from error
    except InputError as error:
        raise Failure(str(error), Exit.USAGE) from error
    except PortError as error:
        raise Failure(f"{error}; choose another --port", Exit.CONFLICT) from error
    except TimeoutError as error:
        raise Failure(f"{error}; check the client, or raise --timeout", Exit.TIMEOUT) from error
    features = REQUIRED_FEATURES + OPTIONAL_FEATURES if declared.cache_info().currsize else ()
    return verdicts, {name: name in declared() for name in features}


def _authority(folder: Path | None) -> Authority:
    """Load or create the test authority.

    Its file names differ from those of a real vault, whose authority is thus never used by mistake.
    """
    from cluster.transport.certificates import Authority, CertificateError, create_authority
    from quorumvault_engines.durable_file import write_new
    from quorumvault_engines.inputs.files import read_text

    new = create_authority("conformance")
    if folder is None:
        return new
    certificate, key = folder / "conformance-ca.pem", folder / "conformance-ca.key"
    try:
        if not certificate.exists():
            folder.mkdir(parents=True, exist_ok=True)
            write_new(key, new.key_pem)
            write_new(certificate, new.cert_pem)
        return Authority(*(read_text(each, "--ca-dir").encode() for each in (certificate, key)))
    except OSError as error:
        raise CertificateError(f"{error.filename}: {error.strerror}") from error


def _print(verdict: Verdict) -> None:
    word = {"passed": "ok", "failed": "FAIL", "skipped": "skip"}[verdict.result]
    feature = f" (feature {verdict.feature})" if verdict.feature else ""
    typer.echo(f"{word:<5} {verdict.name}{feature}")
    if verdict.mistake is not None:
        for line in (
            f"situation: {verdict.situation}",
            f"mistake:   {verdict.mistake}",
            f"rule:      {verdict.rule}",
            f"see:       {verdict.see}",
            *verdict.trace,
        ):
            typer.echo(f"      {one_line(line)}")
