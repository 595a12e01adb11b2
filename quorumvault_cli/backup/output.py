"""Output of `quorumvault backup`: progress bars, text and JSON.

Progress bars are on stderr, and only on a terminal. File names may contain control characters,
which are replaced before a terminal shows them.
"""

from __future__ import annotations

import dataclasses
import json
import os
import signal
import sys
import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, Self

from quorumvault.backup.errors import BackupError
from quorumvault.backup.patterns import MAX_QUOTED
from quorumvault.storage.messages import Message, field_values, message_of
from quorumvault_cli.backup.advice import with_advice
from quorumvault_cli.backup.errors import Reported, exit_code, facts
from quorumvault_cli.exits import Exit
from quorumvault_cli.output import one_line
from quorumvault_cli.terminal import say
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from rich.console import Console
    from rich.progress import Progress, TaskID

    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.backup.operations.devices import Device
    from quorumvault.backup.operations.status import Status
    from quorumvault.backup.results import Kept, Notice

PHASES: Final = {
    "look": "Scanning",
    "upload": "Uploading",
    "check": "Reading back",
    "clean": "Removing the old",
    "read": "Reading the list",
    "restore": "Restoring",
}
MAX_LINES: Final = 20
MIN_BYTES_FOR_SPEED: Final = 1 << 20
SHOW_CURSOR: Final = b"\x1b[?25h\r\n"


def print_line(text: str) -> None:
    """Print one line that is safe for a terminal, even if stdout cannot encode all of it."""
    encoding = sys.stdout.encoding or "utf-8"
    sys.stdout.write(one_line(text).encode(encoding, "backslashreplace").decode(encoding) + "\n")


def say_some(lines: Sequence[str | Notice | Kept]) -> None:
    """Print at most MAX_LINES warnings to stderr, and then how many more there are."""
    for line in lines[:MAX_LINES]:
        say(one_line(with_advice(line)), style="yellow")
    if len(lines) > MAX_LINES:
        say(f"and {len(lines) - MAX_LINES:,} more (-o json lists them)")


def some_patterns(patterns: Sequence[str]) -> str:
    """Return the first patterns of a list in one line, followed by the number of the others."""
    more = f" and {len(patterns) - MAX_LINES:,} more" if len(patterns) > MAX_LINES else ""
    return ", ".join(each[:MAX_QUOTED] for each in patterns[:MAX_LINES]) + more


def device_text(device: Device) -> str:
    """A device and its backups, in one line."""
    return one_line(
        f"{device.name}{' (this device)' if device.own else ''}:"
        f" {plural(device.backups, 'backup')}, the last on {local_time(device.created_s)}"
    )


def local_time(seconds: float) -> str:
    """A Unix time in the local time zone."""
    try:
        return datetime.fromtimestamp(seconds, UTC).astimezone().strftime("%Y-%m-%d %H:%M")
    except (OverflowError, ValueError, OSError):
        return f"@{seconds:.0f}"


def plural(count: int, thing: str) -> str:
    """Return a count with its noun, such as "1 file" or "2,000 files"."""
    return f"{count:,} {thing}" + ("" if count == 1 else "s")


REPAIR_NEW_KEY: Final = (
    "The vault may have neither this device's key nor the new one. Get the new key with"
    " `quorumvault backup recover`. If its password no longer works, first run"
    " `quorumvault backup change-password` on the device that has the new key."
)


def lock_text(lock: KeyLock, *, key_replaced: bool = False) -> str | None:
    """Return a warning about the key in the vault, with the command to type, or None."""
    if key_replaced and lock.code in {"gone", "exhausted", "reverted"}:
        return REPAIR_NEW_KEY  # the usual repairs refuse a replaced key
    return lock.warning and with_advice(message_of(lock, lock.warning))


def unfinished_text(status: Status) -> str:
    """Describe the interrupted operation, with the commands that complete or cancel it."""
    return with_advice(message_of(status, status.unfinished or ""))


def speed(count: int, seconds: float) -> str:
    """Return the transfer speed in parentheses, or "" if too few bytes were transferred."""
    return f" ({size(count / max(seconds, 0.001))}/s)" if count >= MIN_BYTES_FOR_SPEED else ""


def print_stream(name: str, rows: Iterable[dict[str, object]]) -> None:
    """Print a JSON object with one array, row by row, because there may be millions.

    Raises:
        Reported: an error interrupted the rows; it is in the object, after the array.

    """
    between = "{" + json.dumps(name) + ": [\n"
    try:
        for row in rows:
            sys.stdout.write(between + json.dumps(row))
            between = ",\n"
    except BackupError as error:
        if not between.startswith(","):
            raise  # nothing is written yet
        found = {key: value for key, value in facts(error).items() if key != name}
        sys.stdout.write("\n], " + json.dumps(found).removeprefix("{") + "\n")
        raise Reported(one_line(with_advice(error)), exit_code(error)) from error
    sys.stdout.write(("" if between.startswith(",") else between) + "\n]}\n")


class Bars:
    """Progress bars, one after the other; implements `quorumvault.backup.Progress`.

    Attributes:
        moved: bytes processed in each phase.

    """

    def __init__(self, console: Console) -> None:
        self.moved: dict[str, int] = {}
        self.began = time.monotonic()
        self._lock = threading.Lock()
        self._phase = ""
        self._task: TaskID | None = None
        self._drawn: Progress | None = None
        if console.is_terminal and not console.is_dumb_terminal:
            from quorumvault_cli.backup import bars

            self._drawn = bars.drawn(console)

    def __enter__(self) -> Self:
        if self._drawn is not None:
            self._drawn.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._drawn is not None:
            self._drawn.stop()

    @property
    def seconds(self) -> float:
        """The time since the start."""
        return time.monotonic() - self.began

    def phase(self, name: str, total: int | None) -> None:
        """Start a phase with this many bytes."""
        with self._lock:
            self._phase = name
            self.moved.setdefault(name, 0)
            if self._drawn is not None:
                if self._task is not None:
                    self._drawn.remove_task(self._task)
                self._task = self._drawn.add_task(PHASES.get(name, name), total=total)

    def advance(self, count: int) -> None:
        """Add processed bytes to this phase."""
        with self._lock:
            self.moved[self._phase] = self.moved.get(self._phase, 0) + count
            if self._drawn is not None and self._task is not None:
                self._drawn.advance(self._task, count)


@contextmanager
def stoppable(console: Console) -> Iterator[threading.Event]:
    """Ctrl-C and SIGTERM set the event, so that the work stops where it can be resumed.

    A second signal ends the process at once, because a thread may wait for minutes for a storage
    that does not answer. That is as safe as killing the process. Outside the main thread, no signal
    handler is installed.
    """
    stop = threading.Event()
    if threading.current_thread() is not threading.main_thread():
        yield stop
        return

    def on_signal(_number: int, _frame: object) -> None:
        # Do not use the console object: it may be writing a line.
        if stop.is_set():
            if console.is_terminal:
                os.write(2, SHOW_CURSOR)  # the progress bars hide the cursor
            os._exit(Exit.CANCELLED)
        stop.set()
        if console.is_terminal:
            os.write(2, b"\r\nStopping ... (press again to stop at once)\r\n")

    former = {each: signal.signal(each, on_signal) for each in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield stop
    finally:
        for each, handler in former.items():
            signal.signal(each, handler)


def plain(value: object) -> object:
    """Convert a result to values that JSON can encode.

    Bytes become hexadecimal text, and dataclasses become objects. A message from the backup library
    becomes text that includes the commands which it advises.
    """
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return as_dict(value)
    if isinstance(value, Message):
        return with_advice(value)
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, list | tuple):
        return [plain(each) for each in value]
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    return value


def as_dict(value: object) -> dict[str, object]:
    """A dataclass as a JSON object."""
    return {name: plain(each) for name, each in field_values(value).items()}
