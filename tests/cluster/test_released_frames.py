"""The messages of a release's newest link still mean the same, and are still sent the same.

Each release has encoded `FRAME` with `as_sent` into `released_frames.json`. Never make that file
again.
"""

import json

import pytest

from cluster.raft import messages as m
from cluster.schema import ShardMark
from cluster.transport import framing
from cluster.types import Access
from tests.support import ROOT
from tests.support.releases import since

FRAME = m.HostFrame(
    3,
    [
        m.Hello(b"c" * 16, 3, b"n" * 16),
        m.Welcome(b"w" * 16, True, 2, [ShardMark(1, 2, 3, 4)], voter=False),
        m.RaftMessages([(1, b"a message")]),
        m.Forward(1, [(2, 3, b"a command")]),
        m.Nack(1, "not-leader", 2, [(3, 4)]),
        m.Accepted(1, 2, 3, [4]),
        m.Marks([ShardMark(1, 2, 3, 4)]),
        m.HashReport([m.HashPoint(1, 2, b"h" * 32)]),
        m.StatusHeartbeat(1, hsm=True, reluctant=False, serves=b"\x03", ledgers=b"\1", revision=2),
        m.Pong(1),
        m.SnapshotProgress(1, "a-snapshot", "going"),
        m.LedgerRequest(1),
        m.LedgerOffer(1, "a-ledger", 2, 3, b"s" * 32),
        m.Condition(Access.OPEN, 0),
        m.Condition(Access.HINDERED, 900),
        m.Condition(Access.CLOSED, 70_000),
    ],
)


def as_sent() -> dict[str, str]:
    payload = m.encode_frame(FRAME)
    message = framing.head(framing.HOST_CHANNEL, payload) + payload
    return {"link": next(iter(framing.LINK_VERSIONS)), "message": message.hex()}


@pytest.mark.parametrize("release", since("0.5.0"))
def test_a_frame_with_every_item_has_the_bytes_that_a_release_sends(release):
    released = json.loads((ROOT / "tests/support/cluster/released_frames.json").read_text())
    [(channel, payload)] = framing.frames(bytes.fromhex(released[release]["message"]))
    assert (channel, m.decode_frame(payload)) == (framing.HOST_CHANNEL, FRAME)
    assert as_sent()["message"] == released[release]["message"]
    assert (released[release]["link"] in framing.LINK_VERSIONS) == (release in since("0.10.0"))
