"""A node's memory levels off over 100,000 recoveries, each with a new token and a new connection.

It takes twenty to forty minutes:

    .venv/bin/pytest -s tests/trials/memory_trial.py
"""

import asyncio
import re
import ssl
import sys
import time
from pathlib import Path

import pytest

from chaos.bench import load
from chaos.local.cluster import ProcessCluster
from chaos.plain_session import PlainSession

CALLS, STEPS, AT_ONCE, ACCOUNTS = 100_000, 20, 64, 2_500


def own_mib(node):
    """Without the mapped store and libraries, which the kernel can drop."""
    status = Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(r"RssAnon:\s+(\d+)", status)[1]) // 1024


@pytest.mark.search
@pytest.mark.timeout(5400)
async def test_the_memory_of_a_node_levels_off(tmp_path):
    asyncio.get_running_loop().set_debug(False)
    vault = await ProcessCluster.create(tmp_path / "vault", wan="none", shards=5)
    try:
        await vault.start()
        await load.register(vault.connection_file, accounts := load.Accounts(ACCOUNTS))
        phones, levels, began = load.Phones(vault.connection_file), [], time.monotonic()
        tls = ssl.create_default_context(cafile=vault.root / "cluster" / "ca.pem")
        tls.set_ecdh_curve("prime256v1")

        async def call(numbers):
            for number in numbers:
                phones.session = PlainSession(tls)
                phone = phones.new(f"{accounts.prefix}{number % ACCOUNTS}")
                async with phones.session:
                    await phone.log_in(phones.url(number))

        for done in range(CALLS // STEPS, CALLS + 1, CALLS // STEPS):
            numbers = iter(range(CALLS // STEPS))
            await asyncio.gather(*(call(numbers) for _ in range(AT_ONCE)))
            levels.append(max(map(own_mib, vault.nodes.values())))
            sys.stdout.write(f"{done} calls, {time.monotonic() - began:.0f} s: {levels[-1]} MiB\n")
    finally:
        await vault.stop()
    assert levels[-1] <= 1.05 * max(levels[: STEPS * 2 // 3])
