"""A reader that stalls, or a full disk, costs log lines and nothing else."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from node import log_writer, main
from node.log_writer import MAX_QUEUED_BYTES, LogWriter

LINE = b"x" * 999 + b"\n"
LINES = 2 * MAX_QUEUED_BYTES // len(LINE)


def test_each_line_for_a_stalled_reader_arrives_whole_or_is_counted():
    source, sink = os.pipe()
    with os.fdopen(source, "rb") as reader, ThreadPoolExecutor() as pool:
        with os.fdopen(sink, "wb"), LogWriter(sink) as writer:
            for _ in range(LINES):
                writer.write(LINE)
            assert 0 < writer.dropped <= log_writer.dropped_lines()
            read = pool.submit(reader.readlines)
            while not writer.drain():
                pass
        lines = read.result()
    notices = [json.loads(line)["lines"] for line in lines if line != LINE]
    assert sum(notices) == writer.dropped == LINES - lines.count(LINE)


def test_lines_for_a_full_disk_are_counted():
    with open("/dev/full", "ab") as full, LogWriter(full.fileno()) as writer:  # noqa: PTH123 - a device
        for _ in range(100):
            writer.write(LINE)
    assert writer.dropped == 100


def test_logging_after_the_log_is_closed_raises_nothing():
    writer = LogWriter(sys.__stderr__.fileno())
    writer.close()
    assert writer.write(LINE) == len(LINE)
    writer.flush()


def test_a_service_ends_although_nobody_reads_its_output():
    program = """if True:
        import sys
        from node import log_writer
        log_writer.DRAIN_S = 0.01
        with log_writer.unblocked_output():
            for stream in 5000 * [sys.stdout, sys.stderr]:
                print("x" * 999, file=stream, flush=True)
    """
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", program], stdout=pipe, stderr=pipe) as service:
        assert service.wait(60) == 0


def test_a_node_that_cannot_start_threads_still_logs_why_it_ends(monkeypatch, capfd):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    main._write("raise the limit on processes")
    assert capfd.readouterr().err == "quorumvault: raise the limit on processes\n"
