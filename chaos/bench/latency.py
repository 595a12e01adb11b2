"""`make bench-latency`: how long a phone waits for its key, with data centers around the world."""

import asyncio
import contextlib
import json
import os
import tempfile
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from pathlib import Path
from statistics import median
from typing import Annotated, Final, NamedTuple
from urllib.parse import urlsplit

import typer

from chaos.bench.builds import Build, balance_leaders, clean_up_when_terminated
from chaos.bench.load import BenchError
from quorumvault import AsyncVault, VaultError
from quorumvault.local.cluster import ClusterError, run
from quorumvault.local.wan import DATA_CENTERS, Proxy, Wan, round_trip_ms
from quorumvault_engines._engines import opaque_registration_finish, opaque_registration_start

PROFILE: Final = "world"
SEATS: Final = dict(enumerate(DATA_CENTERS[PROFILE], start=1))
SHARDS: Final = 16
PHONE: Final = Path(__file__).with_name("phone.py")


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


@contextlib.asynccontextmanager
async def seen_from(seat: int, file: Path) -> AsyncIterator[Path]:
    """Yield a connection file whose endpoints are as far away as they are from this seat."""
    content, wan = json.loads(await asyncio.to_thread(file.read_bytes)), Wan(PROFILE)
    async with contextlib.AsyncExitStack() as closing:
        for endpoint in content["endpoints"]:
            target, url = endpoint["seat"], urlsplit(endpoint["url"])
            delay_s, loop = round_trip_ms(PROFILE, seat, target) / 2000, asyncio.get_running_loop()
            proxy = Proxy(wan, seat, target, "127.0.0.1", url.port or 0, delay_s, loop)
            closing.push_async_callback(proxy.close)
            await proxy.listen()
            endpoint["url"] = f"https://127.0.0.1:{proxy.port}"
        delayed = file.with_name(f"from-{SEATS[seat]}.json")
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
            await asyncio.gather(*(place(os.urandom(8).hex()) for _ in range(SHARDS)))
    return [found[number % SHARDS].pop() for number in range(count)]


async def _measure(vaults: dict[str, tuple[Build, Path]], calls: int) -> str:
    """Let the builds take turns at each seat, so that a drift of the machine affects all."""
    accounts = {name: await _accounts(vaults[name][1], calls * len(SEATS)) for name in vaults}
    waits: dict[str, list[Wait]] = {name: [] for name in vaults}
    argon2_s: list[float] = []
    for seat, place in SEATS.items():
        typer.echo(f"{place}: load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores")
        argon2_s.append(_argon2_s())
        for name, (build, file) in vaults.items():
            async with seen_from(seat, file) as delayed:
                distances = {each: round_trip_ms(PROFILE, seat, each) for each in SEATS}
                argv = [str(build.python), str(PHONE), str(delayed), json.dumps(distances)]
                argv += accounts[name][(seat - 1) * calls : seat * calls]
                lines = await run(argv, build.environment(), f"the phone of {name}")
            waits[name] += (Wait(seat, *map(float, line.split())) for line in lines.splitlines())
    return "\n\n".join(table(name, each, min(argon2_s)) for name, each in waits.items())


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
    other: Annotated[
        str | None, typer.Option(help="Also measure this commit, or this checkout with a .venv.")
    ] = None,
    calls: Annotated[
        int, typer.Option(min=1, max=160, help="Accounts of each phone; 16 cover every shard.")
    ] = 3,
    folder: Annotated[
        Path, typer.Option(file_okay=False, help="For all data; on a real disk.")
    ] = Path("target/bench"),
) -> None:
    """Measure `recover` on a new device and `register`, as multiples of the physical limit."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder.resolve())))
            builds = {other: Build.of(other, root / "source")} if other else {}
            vaults = {}
            for number, (name, build) in enumerate((builds | {"this checkout": Build()}).items()):
                typer.echo(f"starting five nodes of {name}")
                demo = build.demo(root / f"vault-{number}", "--wan", PROFILE, f"--shards={SHARDS}")
                vaults[name] = build, stack.enter_context(demo)
                balance_leaders(vaults[name][1])
            typer.echo(f"\n{asyncio.run(_measure(vaults, calls))}")
    except (BenchError, ClusterError, VaultError, OSError) as error:
        typer.echo(error, err=True)
        raise typer.Exit(1) from error


if __name__ == "__main__":
    clean_up_when_terminated()
    typer.run(main)
