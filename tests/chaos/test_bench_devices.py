"""The benchmark of new devices: what it counts, and that it runs with the SDK of another build."""

import asyncio
import json
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from chaos.bench import overload
from chaos.bench.bottlenecks import Bottleneck
from chaos.bench.builds import CHECKOUT, Build
from chaos.bench.relay import Counts, counting_relays
from tests.support.releases import COMMITS
from tests.support.waiting import until


async def test_a_connection_on_which_nothing_is_sent_is_no_handshake(tmp_path):
    async def echo(reader, writer):
        writer.write(await reader.readexactly(1))
        writer.close()

    async with await asyncio.start_server(echo, "127.0.0.1") as node:
        file, url = tmp_path / "c.json", f"https://127.0.0.1:{node.sockets[0].getsockname()[1]}"
        file.write_text(json.dumps({"endpoints": [{"url": url}]}))
        async with counting_relays(file) as (relayed, counts):
            port = urlsplit(json.loads(relayed.read_text())["endpoints"][0]["url"]).port
            for data in (b"", b"x", b"y"):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(data)
                assert await reader.readexactly(len(data)) == data
                writer.close()
            await until(lambda: counts == Counts(connections=3, handshakes=2), 5)


@pytest.mark.release
@pytest.mark.timeout(600)
def test_each_build_is_measured_with_its_own_sdk(tmp_path):
    options = ["--runs=1", "--seconds=3", "--clients=4", "--accounts=300"]
    options.append(f"--other={COMMITS['0.3.0']}")
    argv = [sys.executable, "-m", "chaos.bench", "logins", *options, f"--folder={tmp_path}"]
    ended = subprocess.run(argv, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert ended.stderr == ""  # the exit code also tells whether the machine was quiet
    runs = json.loads((tmp_path / "report.json").read_text())["runs"]
    for build in ("logins", "other"):
        for call, nodes in (("recover", 1), ("register", 3)):
            (run,) = runs[f"{build}.{call}"]
            assert run["requests"] > run["handshakes"] >= nodes
            assert run["node_cpu_ms"] > run["node_cpu_ms_without_idle"] > 0
            assert not [reason for reason in run["invalid_because"] if "failed" in reason]
    assert runs["other.recover"][0]["handshakes"] >= 5  # release 0.3.0 asks every node
    assert "| recovery on a new device: requests |" in ended.stdout


@pytest.mark.release
@pytest.mark.timeout(600)
def test_a_vault_that_lacks_cpu_time_turns_calls_away_uncharged(tmp_path):
    """The bounds are far below the benchmark's goals, because a machine's speed drifts."""
    plan = overload.Plan(bottlenecks=[Bottleneck.CPU], loads=[3], seconds=72)
    (run,) = overload.measure({"logins": Build()}, plan, tmp_path).values()
    assert run.offered == pytest.approx(3 * run.capacity, rel=0.2)
    assert run.capacity / 4 < run.completed_in_second_half < run.offered
    assert run.lost_guesses <= sum(run.failures.values()) / 10
