"""Ends a command with an exit code and, after a failure, a one-line message on stderr.

The exit codes mean the same for every command.
"""

from __future__ import annotations

import io
import os
import platform
import sys
import textwrap
from contextlib import contextmanager
from enum import IntEnum
from typing import TYPE_CHECKING, Final

from quorumvault_admin import errors
from quorumvault_cli import pasting
from quorumvault_engines.inputs import InputError
from quorumvault_engines.text import CONTROLS, printable

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping


class Exit(IntEnum):
    """Exit codes."""

    OK = 0
    UNEXPECTED = 1
    USAGE = 2  # also invalid configuration
    CONNECTION = 3
    DEGRADED = 4
    NO_QUORUM = 5
    DENIED = 6  # also locked
    NOT_FOUND = 7
    CONFLICT = 8  # also a directory or port that belongs to something else
    PARTIAL = 9
    TIMEOUT = 124
    CANCELLED = 130  # Ctrl-C, as in shells


EXIT_CODES: Final[Mapping[type[Exception], Exit]] = {
    errors.AdminError: Exit.UNEXPECTED,
    errors.InvalidInputError: Exit.USAGE,
    errors.UnreachableError: Exit.CONNECTION,
    errors.DegradedError: Exit.DEGRADED,
    errors.NoQuorumError: Exit.NO_QUORUM,
    errors.DeniedError: Exit.DENIED,
    errors.NotFoundError: Exit.NOT_FOUND,
    errors.ConflictError: Exit.CONFLICT,
    errors.IncompleteError: Exit.PARTIAL,
    errors.TimedOutError: Exit.TIMEOUT,
    errors.CancelledError: Exit.CANCELLED,
    InputError: Exit.USAGE,
}
"""Every command that raises one of these errors ends with its message and this exit code."""


class Failure(Exception):  # noqa: N818 - an outcome of a command, not a programming error
    """Ends the command with one line on stderr and this exit code.

    The docstrings of this package list neither this error nor `typer.BadParameter` under "Raises".
    """

    def __init__(self, message: str, exit_code: Exit) -> None:
        """`message` says in one line what is wrong and what to do next."""
        super().__init__(message)
        self.exit_code = exit_code


def require_linux() -> None:
    """End a command that would start a node on another system."""
    if platform.system() != "Linux":
        raise Failure(
            "nodes need Linux; on this system, run them in containers: "
            "cd deploy && docker compose up -d",
            Exit.USAGE,
        )


def exit_code(error: Exception, codes: Mapping[type[Exception], Exit] = EXIT_CODES) -> Exit:
    """The code of the error's class, or of its nearest base class that has one."""
    classes = type(error).__mro__
    return next((codes[each] for each in classes if each in codes), Exit.UNEXPECTED)


def exit_code_of_nodes(failures: Collection[Exception], asked: int) -> Exit:
    """The exit code of a command that asked several nodes, and got these failures.

    It is DEGRADED if only some nodes failed, and the code of the first failure if all did.
    """
    if not failures:
        return Exit.OK
    return Exit.DEGRADED if len(failures) < asked else exit_code(next(iter(failures)))


@contextmanager
def failing(codes: Mapping[type[Exception], Exit]) -> Iterator[None]:
    """End the command when one of these errors is raised, with its message and exit code."""
    try:
        yield
    except tuple(codes) as error:
        raise Failure(str(error), exit_code(error, codes)) from error


def run_program(program: Callable[[], object]) -> None:
    """Run one command; print a failure as one line on stderr, and use its exit code."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")  # names may have any letter
    try:
        program()
    except Failure as failure:
        sys.stderr.write(_wrap(f"quorumvault: {failure}"))
        sys.exit(failure.exit_code)
    except KeyboardInterrupt:
        sys.exit(Exit.CANCELLED)
    except BrokenPipeError:
        sys.exit(Exit.UNEXPECTED)
    except MemoryError:
        sys.exit("quorumvault: out of memory; free some, or raise this command's limit (ulimit -a)")
    except RuntimeError as error:
        from cluster import threads

        if threads.is_refusal(error):
            sys.exit(f"quorumvault: {threads.REFUSED}")
        raise
    except OSError as error:
        where = f"{printable(str(error.filename))}: " if error.filename else ""
        sys.stderr.write(f"quorumvault: {where}{error.strerror}\n")
        sys.exit(Exit.UNEXPECTED)


def _wrap(text: str) -> str:
    """Wrap a message on a terminal; elsewhere it stays one line."""
    text = "\n".join(CONTROLS.sub("?", line) for line in text.split("\n"))
    if sys.stderr.isatty() and not pasting.has_command(text):
        width = os.get_terminal_size(sys.stderr.fileno()).columns
        if width:  # 0 on some terminals
            text = textwrap.fill(text, width, break_long_words=False, break_on_hyphens=False)
    return f"{text}\n"
