"""The lines of a node's log, and the limit on how many it writes."""

from __future__ import annotations

import json
import logging

import pytest

from node import logs


@pytest.fixture
def _loggers():
    import structlog

    root = logging.getLogger()
    before, level = root.handlers, root.level
    yield
    root.handlers = before
    root.setLevel(level)
    structlog.reset_defaults()


@pytest.mark.usefixtures("_loggers")
def test_a_log_line_is_json_and_holds_no_bytes(tmp_path):
    path = tmp_path / "node.log"
    with path.open("ab") as stream:
        log = logs.configure("info", stream, 4)
        assert not logs.file_alarms(path)
        assert "send SIGHUP" in logs.file_alarms(tmp_path / "missing.log")[0]
        log.debug("not shown")
        log.info("shown", secret=b"k" * 32, count=3)
        logging.getLogger("aiohttp").warning("from %s", "10.0.0.1")
        logging.getLogger("quorumvault.links").warning("link to node %d", 3)
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    assert [line["event"] for line in lines] == ["shown", "library", "library"]
    assert (lines[0]["node"], lines[0]["secret"], lines[0]["count"]) == (4, "(bytes)", 3)
    assert lines[1]["text"] == "from %s"
    assert lines[2]["text"] == "link to node 3"


def test_the_throttle_admits_a_few_lines_a_second_and_counts_the_others():
    now = [0.5]
    throttle = logs.Throttle(2, clock=lambda: now[0])
    assert [throttle.admit() for _ in range(5)] == [True, True, False, False, False]
    assert throttle.take_omitted() == 0  # the present second is not over
    now[0] = 1.0
    assert [throttle.admit() for _ in range(3)] == [True, True, False]
    assert [throttle.take_omitted() for _ in range(2)] == [3, 0]
