"""The program exits with its command's code while threads are still at work."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT

# Python can crash when it is torn down under a running thread. `Canary` shows the teardown.
PROGRAM = """
import atexit, os, runpy, sys, threading
import quorumvault_cli.exits

class Canary:
    def __del__(self, write=os.write):
        write(1, b"torn down")

def command():
    sys.canary = Canary()
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    atexit.register(print, "cleaned up", end="")
    print("result")
    {end}

quorumvault_cli.main = command
runpy.run_module("quorumvault_cli", run_name="__main__")
"""


@pytest.mark.parametrize(
    ("end", "code"), [("sys.exit()", 0), ("sys.exit(4)", 4), ("raise ValueError", 1)]
)
def test_the_interpreter_is_not_torn_down_under_a_running_thread(end, code):
    command = [sys.executable, "-c", PROGRAM.format(end=end)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (code, "result\ncleaned up"), done.stderr


@pytest.mark.parametrize(("end", "code"), [("sys.exit()", 1), ("sys.exit(4)", 4)])
def test_output_that_cannot_be_written_is_a_failure_and_causes_no_teardown(end, code):
    command = [sys.executable, "-E", "-c", PROGRAM.format(end=end)]  # -E keeps the output buffered
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(command, cwd=ROOT, stdout=full, stderr=subprocess.PIPE, check=False)
    assert (done.returncode, done.stderr) == (code, b"")


@pytest.mark.parametrize(
    ("end", "text"),
    [
        ("bytes(1 << 60)", "out of memory"),
        ("threading.stack_size(1 << 60); threading.Thread().start()", "refuses to start a thread"),
    ],
)
def test_a_lack_of_memory_ends_a_command_with_a_sentence(end, text):
    program = PROGRAM.format(end=f"quorumvault_cli.exits.run_program(lambda: exec({end!r}))")
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, text in done.stderr, done.stderr.count("\n")) == (1, True, 1)
