"""`python -m tools.bench.undo`: undos a second, against deletions of the same keys."""

import asyncio
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Annotated

import typer

from quorumvault import AsyncVault
from quorumvault_cli.record.undoing import AT_ONCE
from tools.bench.builds import Build, balance_leaders, clean_up_when_terminated


async def measure(file: Path, accounts: int, runs: int) -> list[tuple[float, float]]:
    """The deletions and the undos a second of each round, through the Python SDK."""
    first = AsyncVault.from_connection(file, "bench-0", state_file=None, hazmat_identity_ksf=True)

    async def rate(call: Callable[[AsyncVault], Awaitable[object]]) -> float:
        waiting, began = iter(range(accounts)), time.perf_counter()

        async def work() -> None:
            for number in waiting:
                await call(first.for_account(f"bench-{number}", state_file=None))

        await asyncio.gather(*(work() for _ in range(AT_ONCE)))
        return accounts / (time.perf_counter() - began)

    async with first:
        await rate(lambda each: each.register("a password for the benchmark"))
        return [
            (await rate(AsyncVault.delete), await rate(AsyncVault.undo_deletion))
            for _ in range(runs)
        ]


def main(
    accounts: Annotated[int, typer.Option(ge=1)] = 1000,
    runs: Annotated[int, typer.Option(ge=1, description="Rounds.")] = 5,
) -> None:
    """Delete all keys of a new demo vault and bring them back, in several rounds."""
    clean_up_when_terminated()
    with (
        tempfile.TemporaryDirectory() as folder,
        Build().demo(Path(folder, "vault"), "--wan", "none") as file,
    ):
        balance_leaders(file)
        rounds = asyncio.run(measure(file, accounts, runs))
    for deletions, undos in rounds:
        typer.echo(f"{deletions:.0f} deletions/s, {undos:.0f} undos/s")
    ratio = statistics.median(undos / deletions for deletions, undos in rounds)
    typer.echo(f"undos against deletions, median of {runs} rounds: {ratio:.2f}")


if __name__ == "__main__":
    typer.run(main)
