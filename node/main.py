"""The process of one node: SIGHUP reopens its log and reloads it, SIGTERM drains and stops it.

`quorumvault node run` calls `run`, which returns an exit code (docs/node.md, Exit codes).
"""

from __future__ import annotations

import asyncio
import gc
import signal
import sys
import threading
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import BinaryIO

from node import logs, systemd
from node.hardening import harden
from node.node import Node
from node.start import (
    EXIT_CONFIGURATION,
    EXIT_OK,
    OpenedNode,
    StartRefused,
    open_node,
)


def run(config_path: Path) -> int:
    """Run one node until it is stopped; returns the exit code."""
    reloads: list[int] = []  # SIGHUPs that came during the start
    signal.signal(signal.SIGHUP, lambda number, _frame: reloads.append(number))
    try:
        harden()
        systemd.notify("STATUS=opening the HSM and checking the store")
        opened = open_node(config_path, _print)
        with opened.closing:
            asyncio.run(_serve(opened, _open_log(opened), reloads))
    except StartRefused as refused:
        _print(str(refused))
        return refused.exit_code
    except OSError as error:
        _print(str(error))
        return EXIT_CONFIGURATION
    return EXIT_OK


def _open_log(opened: OpenedNode) -> BinaryIO:
    path = opened.config.log_file
    if path is None:
        return sys.stderr.buffer
    try:
        return opened.closing.enter_context(path.open("ab"))
    except OSError as error:
        raise StartRefused(f"log.file: {error}; correct the path", EXIT_CONFIGURATION) from error


def _print(line: str) -> None:
    systemd.notify(f"STATUS={line}")
    with suppress(OSError):  # if there is no standard error, the exit code still tells the reason
        sys.stderr.write(f"quorumvault: {line}\n")
        sys.stderr.flush()


async def _serve(opened: OpenedNode, stream: BinaryIO, reloads: list[int]) -> None:
    config = opened.config
    log = logs.configure(config.log_level, stream, config.node_id)
    node = Node(opened, log)

    def on_hangup() -> None:
        if config.log_file is not None:
            logs.reopen(stream, config.log_file, log)
        node.request_reload()

    loop = asyncio.get_running_loop()
    loop.set_exception_handler(node.on_loop_exception)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, node.request_stop)
    loop.add_signal_handler(signal.SIGHUP, on_hangup)
    if reloads:
        on_hangup()
    async with AsyncExitStack() as closing:
        closing.callback(setattr, sys, "unraisablehook", sys.unraisablehook)
        # `ssl` reports a server name that is not ASCII this way, so these lines need a limit too.
        sys.unraisablehook = lambda ignored: loop.call_soon_threadsafe(
            loop.call_exception_handler, {"message": "ignored", "exception": ignored.exc_value}
        )
        await node.start(closing)
        _name_threads()
        gc.collect()
        gc.freeze()  # objects that live from the start on need no further collection
        systemd.notify(f"READY=1\nSTATUS=node {config.node_id} is running")
        closing.callback(loop.create_task(systemd.feed_watchdog()).cancel)
        await node.wait_for_stop()
        systemd.notify("STOPPING=1\nSTATUS=")
        await node.drain()
    log.info("stopped")


def _name_threads() -> None:
    """Show the threads' names in `top -H` and `quorumvault bench`; Python 3.14 does this itself."""
    for thread in set(threading.enumerate()) - {threading.main_thread()}:
        with suppress(OSError):  # not Linux, or the thread has ended
            Path(f"/proc/self/task/{thread.native_id}/comm").write_text(thread.name)
