"""``quorumvault bench``: measure complete logins per second."""

from __future__ import annotations

from typing import Annotated

import typer

from quorumvault_cli.exits import Exit, failing
from quorumvault_cli.options import TenantConnection
from quorumvault_cli.output import print_message


def bench(
    *,
    connection: TenantConnection,
    clients: Annotated[int, typer.Option(ge=1, le=10_000, description="Concurrent clients.")] = 64,
    seconds: Annotated[float, typer.Option(ge=1, le=3600, description="Seconds per run.")] = 10.0,
    processes: Annotated[int, typer.Option(ge=1, le=64, description="Client processes.")] = 1,
    runs: Annotated[int, typer.Option(ge=1, le=99, description="The number of runs.")] = 3,
    accounts: Annotated[
        int,
        typer.Option(
            ge=1, le=1_000_000, description="Accounts to register, at least one for each client."
        ),
    ] = 5000,
) -> None:
    """Measure the logins per second of a running vault, and print the median as JSON.

    The test accounts are named bench-… and stay in the vault. They skip Argon2, so ordinary clients
    cannot log in to them. Up to 4,096 accounts fit in the nodes' caches.

    CPU times need local process ids in the connection file, and counts need each node's `ops_url`;
    otherwise they are null. The CPU use of nodes in local containers counts as that of other
    programs.

    In the JSON, `valid`, `invalid_because`, `failures` and `ranges` show the validity and the
    spread of all runs. `other_cpu_percent` and `stolen_cpu_percent` are the shares of all cores
    that other programs and the host took in the worst run. `pgo` says whether the nodes' Python was
    built with profile-guided optimisation.

    `idle_cpu_percent` is the nodes' CPU use before the load, which
    `node_cpu_ms_per_login_without_idle` leaves out. `thread_cpu_ms_per_login` has the CPU time by
    thread. `per_login` counts Raft turns, batches (one fsync each), HSM requests and traffic.
    `main_thread_ceiling` and `busiest_thread_ceiling` are the computed logins a second at which
    that thread would fill a core. `registrations` has the rate and cost of registering the
    accounts.
    """
    import msgspec

    from chaos.bench.load import BenchError, Load
    from chaos.bench.measure import measure
    from quorumvault.connection import ConnectionFileError
    from quorumvault.errors import VaultError

    if connection.is_fifo():
        raise typer.BadParameter("every client process reads --connection: give a file, not a pipe")
    with failing(
        {VaultError: Exit.CONNECTION, ConnectionFileError: Exit.USAGE, BenchError: Exit.UNEXPECTED}
    ):
        report = measure(
            connection, Load(clients, seconds, processes), accounts, runs=runs, say=print_message
        )
    typer.echo(msgspec.json.format(msgspec.json.encode(report), indent=2).decode())
