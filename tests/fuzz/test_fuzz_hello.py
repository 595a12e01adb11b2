"""The ClientHello at the peer port, which is read before anybody is authenticated."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from cluster.transport.server_name import MAX_HELLO_BYTES, hello_bytes, named_shard, server_name
from tests.support.cluster.client_hello import client_hello
from tests.support.fuzz.fuzz_kit import fuzz, judged, spoiled

SHARDS = 16
HELLOS = [client_hello(server_name(shard)) for shard in range(SHARDS)]


def test_a_hello_names_its_shard():
    assert [named_shard(hello, SHARDS) for hello in HELLOS] == list(range(SHARDS))
    assert all(hello_bytes(hello[:5]) == len(hello) for hello in HELLOS)


@pytest.mark.parametrize("name", ["dc1.example", server_name(SHARDS), f"{server_name(1)}.example"])
def test_any_other_name_stands_for_shard_0(name):
    assert named_shard(client_hello(name), SHARDS) == 0


@fuzz(300)
@given(st.binary() | spoiled(st.sampled_from(HELLOS)))
@example(b"\x16\3\1\xff\xff" + bytes(44) + b"\0\1\0\0" * 20_000)
def test_any_bytes_give_a_shard_that_exists(data):
    shard, _ = judged(lambda start: named_shard(start, SHARDS), (), data)
    assert shard == 0 or (shard < SHARDS and server_name(shard).encode() in data)
    assert hello_bytes(data) <= MAX_HELLO_BYTES
