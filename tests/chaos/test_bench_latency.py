"""The benchmark of a phone's wait: its limit, its table, and the distances that it simulates."""

from __future__ import annotations

import asyncio
import json
import time
from urllib.parse import urlsplit

import pytest

from chaos.bench.load import BenchError
from tools.bench.builds import Build
from tools.bench.latency import (
    SEATS,
    Wait,
    distances_from,
    limit_s,
    proxy_figures,
    seen_from,
    summary,
    table,
)
from tools.bench.phone import DistantLoop


def test_the_limit_is_the_round_trip_to_the_second_nearest_other_data_center_and_argon2():
    limits = [limit_s(seat, argon2_s=0.15) for seat in SEATS]
    assert limits == pytest.approx([0.25, 0.29, 0.29, 0.31, 0.29])


def test_each_call_is_compared_with_the_limit_of_its_own_seat():
    waits = [Wait(seat, recover_s=0.7, register_s=seat) for seat in SEATS]
    last = table("a build", waits, argon2_s=0).splitlines()[-1]
    assert (
        " ".join(last.split()) == "all 0.14 s 0.70 s 5.0 x 0.70 s 7.0 x 3.00 s 21.4 x 5.00 s 35.7 x"
    )


def test_a_seat_that_suffers_behind_the_proxy_is_not_hidden_by_the_median():
    direct = {seat: [[seat, 2.0]] for seat in SEATS}
    figures = proxy_figures(direct, direct | {4: [[10.0, 3.0]]})
    _, middle, worst = summary({"a build": figures}).splitlines()
    assert middle.endswith(" 1; 1")
    assert worst.endswith(" 2.5; 1.5")


def test_two_builds_get_the_ratio_of_the_second_to_the_first():
    figures = {"other": {"wait": [2.0, 4.0]}, "this": {"wait": [2.1, 3.0]}}
    assert summary(figures).endswith(" 1.05; 0.75")


async def test_the_first_answer_on_a_new_connection_takes_a_round_trip_more_for_tcp(tmp_path):
    async def echo(reader, writer):
        writer.write(await reader.readexactly(1))
        writer.close()

    async with await asyncio.start_server(echo, "127.0.0.1") as node:
        oregon = {"seat": 2, "url": f"https://127.0.0.1:{node.sockets[0].getsockname()[1]}"}
        file = tmp_path / "connection.json"
        file.write_text(json.dumps({"endpoints": [oregon]}))
        async with seen_from(distances_from(1), file) as delayed:
            url = urlsplit(json.loads(delayed.read_text())["endpoints"][0]["url"])
            began = time.monotonic()
            reader, writer = await asyncio.open_connection(url.hostname, url.port)
            writer.write(b"x")
            assert await reader.read() == b"x"
            took_s = time.monotonic() - began
            writer.close()
    assert took_s >= 2 * 0.100


async def test_the_phone_waits_for_the_tcp_handshake_and_the_proxy_does_not_add_another(tmp_path):
    async def echo(reader, writer):
        writer.write(await reader.readexactly(1))
        writer.close()

    async def exchange(url):
        began = time.monotonic()
        reader, writer = await asyncio.open_connection(url.hostname, url.port)
        connected_s = time.monotonic() - began
        writer.write(b"x")
        assert await reader.read() == b"x"
        writer.close()
        return connected_s, time.monotonic() - began

    def phone(delayed):
        url = urlsplit(json.loads(delayed.read_text())["endpoints"][0]["url"])
        with asyncio.Runner(loop_factory=lambda: DistantLoop(delayed, {"5": 300})) as runner:
            return runner.run(exchange(url))

    async with await asyncio.start_server(echo, "127.0.0.1") as node:
        sydney = {"seat": 5, "url": f"https://127.0.0.1:{node.sockets[0].getsockname()[1]}"}
        file = tmp_path / "connection.json"
        file.write_text(json.dumps({"endpoints": [sydney]}))
        async with seen_from(distances_from(3), file) as delayed:
            # A busy machine only adds time, so the best of three is compared.
            times = await asyncio.gather(*(asyncio.to_thread(phone, delayed) for _ in range(3)))
    assert min(connected_s for connected_s, _ in times) >= 0.3
    assert 2 * 0.3 <= min(answered_s for _, answered_s in times) < 3 * 0.3


def test_a_name_that_is_no_commit_and_no_checkout_is_refused(tmp_path):
    with pytest.raises(BenchError, match="no-such-build is neither a commit nor a checkout"):
        Build.of("no-such-build", tmp_path / "source")
