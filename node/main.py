"""The processes of one node: SIGHUP reopens its log and reloads it, SIGTERM drains and stops it.

`quorumvault node run` calls `run`, which returns an exit code (exit-codes.md, Exit codes).
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING

from cluster.fatal import end_process, report_with
from cluster.host.components import NONCE_BYTES
from node import systemd
from node.exits import (
    EXIT_OK,
    StartRefused,
    code_for,
    explaining_refused_threads,
)
from node.hardening import harden
from node.log_writer import drain_all, unblocked_output
from node.node import Node
from node.process import Process
from node.startup.checks import first_cause
from node.startup.start import claim_node, open_worker, prepare_node
from node.worker import Siblings, Worker
from node.workers.group import MANAGER, WorkerGroup
from node.workers.mesh import Mesh
from node.workers.processes import Children

if TYPE_CHECKING:
    from pathlib import Path

    from node.startup.start import ClaimedNode, OpenedNode
    from node.workers.processes import Parent


def run(config_path: Path) -> int:
    """Run one node until it is stopped; returns the exit code."""
    reloads: list[int] = []  # SIGHUPs that came during the start
    signal.signal(signal.SIGHUP, lambda number, _frame: reloads.append(number))
    children = Children()
    report_with(lambda line: _write(f"fatal: {line}"))
    try:
        harden()
        systemd.notify("STATUS=opening the HSM and checking the store")
        claimed = claim_node(config_path, _print)
        with explaining_refused_threads(), claimed.closing:
            siblings = _fork(claimed, children)
            incarnation = prepare_node(claimed, _print)
            children.start(incarnation)
            opened = open_worker(claimed, MANAGER, incarnation, children.wait_until_open)
            process = Process(opened, siblings.group)
            process.run(_manage(process, opened, siblings, children, reloads))
            if failure := children.close():
                end_process(failure)
            process.log.info("stopped")
    except StartRefused as refused:
        cause = "" if refused.exit_code == EXIT_OK else first_cause(config_path)
        _print(cause or str(refused))
        return refused.exit_code
    except OSError as error:
        _print(first_cause(config_path) or str(error))
        return code_for(error)
    return EXIT_OK


def _print(line: str) -> None:
    systemd.notify(f"STATUS={line}")
    _write(line)


def _write(line: str) -> None:
    """Write the node's last message to standard error.

    A failure is ignored, because the exit code still tells the reason.
    """
    drain_all()
    with suppress(OSError), unblocked_output():
        sys.stderr.write(f"quorumvault: {line}\n")


def _fork(claimed: ClaimedNode, children: Children) -> Siblings:
    """Fork the other workers, and return worker 0's connections to them.

    Only worker 0, the manager, returns from this call.
    """
    count, nonce = claimed.config.workers, os.urandom(NONCE_BYTES)
    mesh = Mesh(count) if count > 1 else None

    def siblings_of(index: int) -> Siblings:
        return Siblings(WorkerGroup(index, count), mesh.keep(index) if mesh else None, nonce)

    def run_child(index: int, parent: Parent) -> None:
        siblings = siblings_of(index)
        for bound in claimed.sockets.values():
            bound.close()  # the manager accepts the connections
        with claimed.closing:
            if (incarnation := parent.wait_for_start()) is not None:
                opened = open_worker(claimed, index, incarnation)
                process = Process(opened, siblings.group)
                process.run(_work(process, opened, siblings, parent))

    claimed.closing.callback(children.close)
    for index in range(MANAGER + 1, count):
        children.fork(index, run_child)
    return siblings_of(MANAGER)


async def _work(process: Process, opened: OpenedNode, siblings: Siblings, parent: Parent) -> None:
    """Run a forked worker, which serves the calls of worker 0 until that closes their channel."""
    stopped = asyncio.Event()

    def stop() -> None:
        siblings.group.close()
        stopped.set()

    async with AsyncExitStack() as closing:
        Worker(opened, siblings, process.log, closing)
        parent.report_open(opened.audit_head)
        await siblings.group.connect(MANAGER, parent.control, stop)
        await stopped.wait()


async def _manage(
    process: Process, opened: OpenedNode, siblings: Siblings, children: Children, reloads: list[int]
) -> None:
    group, loop = siblings.group, asyncio.get_running_loop()
    async with AsyncExitStack() as closing:
        await children.connect(group, closing)
        node = Node(opened, siblings, process.log, closing)

        def on_hangup() -> None:
            group.tell_all(Process.reopen_log)
            node.request_reload()

        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, node.request_stop)
        loop.add_signal_handler(signal.SIGHUP, on_hangup)
        if reloads:
            on_hangup()
        await node.start(closing)
        await group.each(Process.finish_start)
        systemd.notify(f"READY=1\nSTATUS=node {opened.config.node_id} is running")
        await node.wait_for_stop()
        systemd.notify("STOPPING=1\nSTATUS=")
        await node.drain()
