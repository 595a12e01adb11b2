"""The benchmark of new devices: what it counts, and that it runs with the SDK of another build."""

import asyncio
import json
import subprocess
import sys
from urllib.parse import urlsplit

import pytest

from tests.support.releases import COMMITS, LATEST
from tests.support.waiting import until
from tools.bench import overload
from tools.bench.bottlenecks import Bottleneck
from tools.bench.builds import CHECKOUT, Build
from tools.bench.devices import Outcome
from tools.bench.relay import Counts, counting_relays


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


@pytest.mark.parametrize("seconds", [15, 25, 45])
def test_the_capacity_does_not_depend_on_where_a_wave_of_calls_ends(seconds):
    ended_s = [14, 28, 42, 56] * 98
    outcome = Outcome(len(ended_s), ended_s, {}, 0, [14] * len(ended_s), 0)
    assert overload.sustained_rate(outcome, seconds) == pytest.approx(98 / 14)


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_a_burst_has_a_row_and_a_load_that_the_devices_cannot_offer_has_none(
    tmp_path, monkeypatch, capsys
):
    monkeypatch.setattr(overload, "MAX_LATE_S", 0)
    overload.main(
        bottleneck=[Bottleneck.HSM], load=[1], burst=True, seconds=3, capacity=1, folder=tmp_path
    )
    progress, table = capsys.readouterr().out.split("\n\n")
    assert "hsm, 1 times: left out" in progress
    (row,) = table.strip().splitlines()[2:]
    title, _, _, mean_s, p95_s, lost = (cell.strip() for cell in row.strip("|").split("|"))
    assert (title, lost) == ("hsm, burst", "0 of 0")
    assert 0 < float(mean_s) <= float(p95_s)


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_each_build_is_measured_with_its_own_sdk(tmp_path):
    options = ["--runs=1", "--seconds=3", "--clients=4", "--accounts=300"]
    options.append(f"--other={COMMITS[LATEST]}")
    argv = [sys.executable, "-m", "tools.bench", "logins", *options, f"--folder={tmp_path}"]
    ended = subprocess.run(argv, cwd=CHECKOUT, capture_output=True, text=True, check=False)
    assert ended.stderr == ""  # the exit code also tells whether the machine was quiet
    runs = json.loads((tmp_path / "report.json").read_text())["runs"]
    for build in ("logins", "other"):
        for call, nodes in (("recover", 1), ("register", 3)):
            (run,) = runs[f"{build}.{call}"]
            assert run["requests"] > run["handshakes"] >= nodes
            assert run["node_cpu_ms"] > run["node_cpu_ms_without_idle"] > 0
            assert not [reason for reason in run["invalid_because"] if "failed" in reason]
    assert "| recovery on a new device: requests |" in ended.stdout


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_a_vault_that_lacks_cpu_time_turns_calls_away_uncharged(tmp_path):
    """The bounds are far below the benchmark's goals, because a machine's speed drifts."""
    plan = overload.Plan(bottlenecks=[Bottleneck.CPU], loads=[3], seconds=72)
    (run,) = overload.measure({"logins": Build()}, plan, tmp_path).values()
    assert run.offered == pytest.approx(3 * run.capacity, rel=0.2)
    assert run.capacity / 4 < run.completed_in_second_half < run.offered
    assert run.lost_guesses <= sum(run.failures.values()) / 10
