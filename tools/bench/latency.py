"""`make bench-latency`: how long a phone waits for its key, with data centers around the world."""

import asyncio
import contextlib
import json
import os
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from pathlib import Path
from statistics import fmean, median
from typing import Annotated, Final, Literal, NamedTuple
from urllib.parse import urlsplit

import typer

from chaos.bench.load import BenchError
from chaos.local.cluster import ClusterError, run
from chaos.local.wan import DATA_CENTERS, Proxy, Wan, round_trip_ms
from quorumvault import AsyncVault, VaultError
from quorumvault._demo_control import DemoError, ask
from quorumvault_engines._engines import opaque_registration_finish, opaque_registration_start
from tools.bench.builds import Build, balance_leaders, clean_up_when_terminated
from tools.bench.phone import SETTLE_S

PROFILE: Final = "world"
SEATS: Final = dict(enumerate(DATA_CENTERS[PROFILE], start=1))
SHARDS: Final = 16
PHONE: Final = Path(__file__).with_name("phone.py")
DEAD: Final = (2, 3)
"""The nearest peers of the first seat."""
FAR_MS: Final = 300
LINKS_MS: Final = (100, 400)
"""Round trips are counted from the waits on two links, so the time of the CPUs cancels out."""

Figures = dict[str, Sequence[float]]
"""For each title, the figure of `recover` and that of `register`, or one of another call."""
Calls = list[list[float]]
"""The lines that `phone.py` prints."""


class Wait(NamedTuple):
    """The two times of one account, whose phone was next to `seat`."""

    seat: int
    recover_s: float
    register_s: float


def limit_s(seat: int, argon2_s: float) -> float:
    """A guess must be on three disks: the seat's own and those of the two nearest others."""
    return sorted(round_trip_ms(PROFILE, seat, other) for other in SEATS)[2] / 1000 + argon2_s


def _argon2_s() -> float:
    """Argon2id runs in one thread. Its CPU time counts, so a busy machine raises no limit."""
    (state, _), (_, element) = opaque_registration_start(b"a"), opaque_registration_start(b"b")
    began = time.thread_time()
    opaque_registration_finish(state, b"a", element + element)
    return time.thread_time() - began


def distances_from(seat: int, further_ms: float = 0) -> dict[int, float]:
    """The round trip to each seat in milliseconds, for a phone that far from this one."""
    return {each: further_ms + round_trip_ms(PROFILE, seat, each) for each in SEATS}


@contextlib.asynccontextmanager
async def seen_from(distances: dict[int, float], file: Path) -> AsyncIterator[Path]:
    """Yield a connection file whose endpoints have these round trips."""
    content, wan = json.loads(await asyncio.to_thread(file.read_bytes)), Wan(PROFILE)
    async with contextlib.AsyncExitStack() as closing:
        for endpoint in content["endpoints"]:
            target, url = endpoint["seat"], urlsplit(endpoint["url"])
            delay_s, loop = distances[target] / 2000, asyncio.get_running_loop()
            proxy = Proxy(wan, 0, target, "127.0.0.1", url.port or 0, delay_s, loop)
            closing.push_async_callback(proxy.close)
            await proxy.listen()
            endpoint["url"] = f"https://127.0.0.1:{proxy.port}"
        delayed = file.with_name("delayed.json")
        delayed.write_text(json.dumps(content))
        yield delayed


async def _accounts(file: Path, count: int) -> list[str]:
    """Find accounts in one shard after the other, because the wait depends on its leader."""
    found: defaultdict[int, list[str]] = defaultdict(list)
    async with AsyncVault.from_connection(file, "any", state_file=None) as vault:

        async def place(name: str) -> None:
            status = await vault.for_account(name, state_file=None).status()
            found[status.receipt.shard].append(name)

        await vault.status()  # Otherwise each of the first calls connects to all five nodes.
        while any(len(found[number % SHARDS]) <= number // SHARDS for number in range(count)):
            await asyncio.gather(*map(place, _new_names(SHARDS)))
    return [found[number % SHARDS].pop() for number in range(count)]


async def _phone(
    build: Build,
    file: Path,
    distances: dict[int, float],
    accounts: list[str],
    *,
    is_proxied: bool = False,
    mode: Literal["usual", "no-argon2", "silent-node", "change"] = "usual",
) -> Calls:
    handshakes_ms = dict.fromkeys(distances, 0.0) if is_proxied else distances
    async with seen_from(distances, file) as delayed:
        argv = [str(build.python), str(PHONE), str(delayed), json.dumps(handshakes_ms), mode]
        lines = await run([*argv, *accounts], build.environment(), "the phone")
    return [[float(each) for each in line.split()] for line in lines.splitlines()]


def _new_names(count: int) -> list[str]:
    return [os.urandom(8).hex() for _ in range(count)]


def _columns(pick: Callable[[Sequence[float]], float], calls: Calls) -> list[float]:
    return [pick(column) for column in zip(*calls, strict=True)]


def proxy_figures(direct: dict[int, Calls], proxied: dict[int, Calls]) -> Figures:
    """Compare each call behind the proxy with the direct call of the same seat and shard."""
    ratios = [
        [[b[0] / a[0], b[1] / a[1]] for a, b in zip(direct[seat], proxied[seat], strict=True)]
        for seat in direct
    ]
    return {
        "wait behind a TCP proxy / without, median": _columns(
            median, [each for of_seat in ratios for each in of_seat]
        ),
        "the same at the worst seat": _columns(max, [_columns(median, each) for each in ratios]),
    }


async def _around_the_world(
    vaults: dict[str, tuple[Build, Path]], calls: int
) -> dict[str, Figures]:
    """Print the waits. The builds take turns, so that a drift of the machine affects all."""
    direct: dict[str, dict[int, Calls]] = {name: {} for name in vaults}
    proxied: dict[str, dict[int, Calls]] = {name: {} for name in vaults}
    accounts = {
        (name, is_proxied): await _accounts(file, calls * len(SEATS))
        for name, (_, file) in vaults.items()
        for is_proxied in (False, True)
    }
    argon2_s: list[float] = []
    for seat, place in SEATS.items():
        typer.echo(f"{place}: load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
        argon2_s.append(_argon2_s())
        for (name, is_proxied), names in accounts.items():
            own, results = (
                names[(seat - 1) * calls : seat * calls],
                proxied if is_proxied else direct,
            )
            results[name][seat] = await _phone(
                *vaults[name], distances_from(seat), own, is_proxied=is_proxied
            )
    figures = {}
    for name, (build, file) in vaults.items():
        waits = [Wait(seat, *each[:2]) for seat in SEATS for each in direct[name][seat]]
        typer.echo(f"\n{table(name, waits, min(argon2_s))}")
        far = await _phone(build, file, distances_from(1, FAR_MS), await _accounts(file, calls))
        figures[name] = proxy_figures(direct[name], proxied[name])
        figures[name][f"wait {FAR_MS} ms from the nearest node, s"] = _columns(median, far)[:2]
    return figures


async def _mean_waits(build: Build, file: Path, calls: int) -> Figures:
    """Phones next to each seat call a healthy vault, and then one that has lost two nodes."""

    async def means(accounts: list[str], mode: Literal["usual", "change"]) -> list[float]:
        measured: Calls = []
        for number, seat in enumerate(SEATS):
            own = accounts[number :: len(SEATS)]
            measured += await _phone(build, file, distances_from(seat), own, mode=mode)
        return _columns(fmean, measured)

    first, second = [await _accounts(file, calls * len(SEATS)) for _ in range(2)]
    healthy = await means(first, "change")
    await asyncio.to_thread(ask, file, "inject", ["kill", *map(str, DEAD)])
    await asyncio.sleep(SETTLE_S)
    await _accounts(file, SHARDS)  # Every shard has a leader again.
    return {
        "mean wait, s": healthy[:2],
        "mean wait for a password change, s": healthy[4:],
        "mean wait with two dead nodes, s": (await means(second, "usual"))[:2],
    }


async def _side_by_side(vaults: dict[str, tuple[Build, Path]], calls: int) -> dict[str, Figures]:
    """A phone mostly waits, so those of all builds can call at the same time."""
    results = await asyncio.gather(*(_mean_waits(*each, calls) for each in vaults.values()))
    return dict(zip(vaults, results, strict=True))


async def _counts(build: Build, file: Path, calls: int) -> Figures:
    """The vault has no delays and the phone no Argon2id, because both can hide a round trip."""
    least = []
    for link_ms in LINKS_MS:
        distances = {seat: link_ms + 20.0 * (seat - 1) for seat in SEATS}
        measured = await _phone(build, file, distances, _new_names(calls), mode="no-argon2")
        least.append(_columns(min, measured))
    near, far = least
    added_s = (LINKS_MS[1] - LINKS_MS[0]) / 1000
    return {
        "round trips, with TCP and TLS": [(far[call] - near[call]) / added_s for call in (0, 1)],
        "requests": near[2:],
    }


async def _with_a_silent_node(build: Build, file: Path, calls: int) -> Figures:
    """About one in five accounts loses its shard's leader too."""
    no_delays = dict.fromkeys(SEATS, 0.0)
    measured = await _phone(build, file, no_delays, _new_names(calls), mode="silent-node")
    return {"wait with a silent nearest node, s": _columns(median, measured)[:2]}


def summary(figures: dict[str, Figures]) -> str:
    """A row for each figure, a column for each build, and one for the ratio of two builds."""
    if len(figures) > 1:
        other, this = figures.values()
        ratios: Figures = {x: [a / b for a, b in zip(this[x], other[x], strict=True)] for x in this}
        figures = figures | {"ratio": ratios}
    lines = [f"{'recover; register':44}" + "".join(f"{name:>18}" for name in figures)]
    for title in next(iter(figures.values())):
        cells = ("; ".join(f"{value:.3g}" for value in each[title]) for each in figures.values())
        lines.append(f"{title:44}" + "".join(f"{cell:>18}" for cell in cells))
    return "\n".join(lines)


def _measure(
    builds: dict[str, Build], root: Path, calls: int, *, brief: bool
) -> dict[str, Figures]:
    with contextlib.ExitStack() as stack:
        vaults = {}
        for number, (name, build) in enumerate(builds.items()):
            typer.echo(f"starting five nodes of {name}")
            demo = build.demo(root / f"vault-{number}", "--wan", PROFILE, f"--shards={SHARDS}")
            vaults[name] = build, stack.enter_context(demo)
            balance_leaders(vaults[name][1])
        if brief:
            return asyncio.run(_side_by_side(vaults, calls))
        figures = asyncio.run(_around_the_world(vaults, calls))
        for name, means in asyncio.run(_side_by_side(vaults, calls)).items():
            figures[name] |= means
    for number, (name, build) in enumerate(builds.items()):
        typer.echo(f"\nstarting five nodes of {name}, without delays between them")
        with build.demo(root / f"near-{number}", "--wan", "none") as file:
            figures[name] |= asyncio.run(_counts(build, file, calls))
            balance_leaders(file)
            figures[name] |= asyncio.run(_with_a_silent_node(build, file, calls))
    return figures


def table(name: str, waits: list[Wait], argon2_s: float) -> str:
    """The median and the worst times. Each call is compared with the limit of its own seat."""
    titles = ("recover, median", "recover, worst", "register, median", "register, worst")
    lines = [
        f"{name}: {len(waits)} accounts; the limit includes {argon2_s:.3f} s of Argon2id",
        f"{'phone in':10}{'limit':>8}" + "".join(f"{title:>19}" for title in titles),
    ]
    groups = {place: [each for each in waits if each.seat == seat] for seat, place in SEATS.items()}
    for place, group in (groups | {"all": waits}).items():
        limits = [limit_s(each.seat, argon2_s) for each in group]
        line = f"{place:10}{median(limits):6.2f} s"
        for times in ([each.recover_s for each in group], [each.register_s for each in group]):
            multiples = [each / limit for each, limit in zip(times, limits, strict=True)]
            line += "".join(
                f"{pick(times):9.2f} s {pick(multiples):5.1f} x" for pick in (median, max)
            )
        lines.append(line)
    return "\n".join(lines)


def main(
    *,
    other: Annotated[
        str | None,
        typer.Option(description="Also measure this commit, or this checkout with a .venv."),
    ] = None,
    calls: Annotated[
        int, typer.Option(ge=1, le=160, description="Accounts of each phone; 16 cover every shard.")
    ] = 3,
    brief: Annotated[
        bool, typer.Option("--brief", description="Only the mean waits, also with two dead nodes.")
    ] = False,
    folder: Annotated[
        Path, typer.Option(file_okay=False, description="For all data; on a real disk.")
    ] = Path("target/bench"),
) -> None:
    """Measure `recover` on a new device and `register`, as multiples of the physical limit."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.resolve()) as root:
            builds = {other: Build.of(other, Path(root, "source"))} if other else {}
            figures = _measure(builds | {"this checkout": Build()}, Path(root), calls, brief=brief)
        typer.echo(f"\n{summary(figures)}")
    except (BenchError, ClusterError, DemoError, VaultError, OSError) as error:
        typer.echo(error, err=True)
        raise typer.Exit(1) from error


if __name__ == "__main__":
    clean_up_when_terminated()
    typer.run(main)
