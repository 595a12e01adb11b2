"""`make bench`: measures vaults and their peers in rounds, so a drift of speed affects all."""

import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import msgspec
import typer

from chaos.bench.load import Accounts, BenchError, Load
from chaos.bench.report import Run
from quorumvault.errors import VaultError
from tools.bench import local_vault, overload
from tools.bench.builds import Build, clean_up_when_terminated
from tools.bench.costs import Cost
from tools.bench.devices import DeviceRun
from tools.bench.etcd import Etcd
from tools.bench.etcd_client import MAX_CLIENTS
from tools.bench.figures import AnyRun, tables
from tools.bench.hashicorp import HashiCorpVault
from tools.bench.local_vault import FailoverRun, LocalVault, Variant

Step = Callable[[], Mapping[str, AnyRun]]
"""Measures some systems, and returns their runs by `system` or `system.name`."""


class Part(StrEnum):
    """What is measured. `logins` is always: new devices, warm logins and idle nodes."""

    LOGINS = "logins"
    ETCD = "etcd"
    USERPASS = "userpass"
    APPROLE = "approle"
    SHARDS = "shards"
    WORKERS = "workers"
    FAILOVER = "failover"
    OVERLOAD = "overload"


VARIANTS: Final = {"logins": Variant(), "shards": Variant(shards=2), "workers": Variant(workers=4)}


def main(
    parts: Annotated[list[Part] | None, typer.Argument(description="By default all.")] = None,
    *,
    other: Annotated[
        str | None,
        typer.Option(
            description="Also measure this commit, this checkout, or this .venv/bin/python."
        ),
    ] = None,
    runs: Annotated[int, typer.Option(ge=1, description="Rounds.")] = 3,
    seconds: Annotated[float, typer.Option(ge=1, le=600, description="Duration of a run.")] = 10,
    clients: Annotated[
        int, typer.Option(ge=1, le=MAX_CLIENTS, description="For each worker.")
    ] = 64,
    accounts: Annotated[int, typer.Option(ge=1)] = 5000,
    folder: Annotated[
        Path,
        typer.Option(file_okay=False, description="For all data and report.json; on a real disk."),
    ] = Path("target/bench"),
) -> None:
    """Measure this build. Exit code 1 if a part failed, or a run outside `overload` is invalid.

    Every run measures new devices, warm logins and idle nodes. The parts add:

    failover: four failovers in each round.
    overload: each bottleneck and load for 180 s, about an hour for each build.
    etcd, userpass, approle: the comparisons of `make bench-peers`.
    shards, workers: vaults with two shards, and with four workers on each node.

    With --other, both builds run side by side, each with its own nodes and SDK,
    and the ratios are printed. Idle seconds and single calls are measured at the
    same moment, and the rest in turns. A checkout must have run `make setup`.
    A commit uses this checkout's compiled extension.
    """
    chosen = {Part.LOGINS, *(parts or Part)}
    load = Load(clients, seconds)
    variants = {name: variant for name, variant in VARIANTS.items() if name in chosen}
    accounts = max(accounts, *(clients * each.workers for each in variants.values()))
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.resolve()) as temporary:
        root = Path(temporary)
        if other is not None:
            try:
                variants["other"] = Variant(build=Build.of(other, root / "source"))
            except BenchError as error:
                raise typer.BadParameter(str(error), param_hint="--other") from error
        vaults = {
            name: LocalVault(root / name, variant, Accounts(accounts))
            for name, variant in variants.items()
        }
        steps = _steps(vaults, chosen, root, load, accounts)
        planned = len(steps)
        results: defaultdict[str, list[AnyRun]] = defaultdict(list)
        typer.echo(
            f"{clients} clients for each worker; round 1 also registers {accounts:,} accounts"
        )
        for number in range(1, runs + 1):
            typer.echo(f"round {number} of {runs}")
            if number == runs and Part.OVERLOAD in chosen:  # it takes too long for every round
                builds = {x: each.build for x, each in variants.items() if x in {"logins", "other"}}
                plan = overload.Plan(seconds=overload.DURATIONS * seconds)
                steps.append((Part.OVERLOAD, partial(overload.measure, builds, plan, root)))
                planned += 1
            _round(steps, results)
            reports = {name: vault.report() for name, vault in vaults.items() if vault.runs}
            encoded = msgspec.json.encode({"reports": reports, "runs": results})
            (folder / "report.json").write_bytes(msgspec.json.format(encoded))
    typer.echo(f"\n{tables(results)}\n\nAll figures: {folder / 'report.json'}")
    is_valid = not any(
        run.invalid_because and not isinstance(run, overload.OverloadRun)
        for each in results.values()
        for run in each
    )
    raise typer.Exit(int(len(steps) < planned or not is_valid))


def _steps(
    vaults: dict[str, LocalVault], chosen: set[Part], root: Path, load: Load, accounts: int
) -> list[tuple[str, Step]]:
    """The steps of a round, each with its title."""
    builds = [name for name in ("logins", "other") if name in vaults]

    def of_vaults(*names: str) -> tuple[str, Step]:
        return " and ".join(names), partial(
            local_vault.measure, {x: vaults[x] for x in names}, load
        )

    def of_system(system: str, measure: Step) -> tuple[str, Step]:
        return system, lambda: {f"{system}.{x}".rstrip("."): run for x, run in measure().items()}

    steps = [of_vaults(*builds)]
    certificates = root / Part.LOGINS / "cluster"
    peers = {
        "etcd": Etcd(certificates, load, Accounts(accounts)),
        "userpass": HashiCorpVault(certificates, load, "userpass"),
        "approle": HashiCorpVault(certificates, load, "approle"),
    }
    steps += [of_system(x, partial(peer.measure, root)) for x, peer in peers.items() if x in chosen]
    steps += [of_vaults(name) for name in vaults if name not in builds]
    if Part.FAILOVER in chosen:
        steps += [of_system(name, vaults[name].measure_failover) for name in builds]
    return steps


def _round(steps: list[tuple[str, Step]], results: defaultdict[str, list[AnyRun]]) -> None:
    """Run each step once. One that fails is removed, and the others continue."""
    for title, step in list(steps):
        began = time.monotonic()
        try:
            runs = step()
        except (BenchError, VaultError, OSError) as error:
            typer.echo(f"  {title} failed: {error}", err=True)
            steps.remove((title, step))
            continue
        typer.echo(f"  {title} ({time.monotonic() - began:.0f} s)")
        for name, run in runs.items():
            results[name].append(run)
            typer.echo(f"    {name:22} {_summary(run)}")
            for reason in run.invalid_because:
                typer.echo(f"      invalid: {reason}")


def _summary(run: AnyRun) -> str:
    match run:
        case Run():
            return (
                f"{run.logins_per_second} logins/s; CPU each: nodes {run.node_cpu_ms_per_login} ms,"
                f" client {run.client_cpu_ms_per_login} ms; idle {run.idle_cpu_percent} %;"
                f" ceiling {run.busiest_thread_ceiling}/s"
            )
        case Cost():
            return (
                f"CPU {run.cpu_ms} ms; {run.frames} frames, {run.commits} commits,"
                f" {run.turns} turns, {run.wake_ups} wake-ups"
            )
        case DeviceRun():
            return (
                f"{run.calls_per_second} calls/s; CPU each: nodes {run.node_cpu_ms} ms,"
                f" SDK {run.client_cpu_ms} ms; {run.requests} requests, {run.handshakes} handshakes"
            )
        case overload.OverloadRun():
            return f"{run.completed} of {run.offered} calls/s completed"
        case FailoverRun():
            return f"median {run.median_s} s, longest {run.max_s} s"
    return (
        f"{run.commits_per_second} calls/s; CPU each: members {run.member_cpu_ms_per_commit} ms,"
        f" client {run.client_cpu_ms_per_commit} ms"
    )


if __name__ == "__main__":
    clean_up_when_terminated()
    typer.run(main)
