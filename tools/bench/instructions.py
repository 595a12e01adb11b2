"""Counts the instructions of apply and of the Raft host's turn; as a program, writes the baselines.

Counts do not depend on the machine's load. They do depend on how the interpreter was compiled, so
each kind of interpreter has its own baselines.
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from chaos.bench.load import BenchError
from chaos.bench.nodes import has_pgo
from chaos.local.python_process import PYTHON

BASELINES: Final = Path(__file__).with_name("instructions.json")
TOLERANCE: Final = 0.10


def interpreter() -> str:
    """The name of this interpreter's baselines; patch releases share them."""
    return f"{sys.implementation.cache_tag}-{platform.machine()}{'-pgo' if has_pgo() else ''}"


def baselines() -> dict[str, dict[str, int]]:
    """Instructions by interpreter and workload."""
    return dict(json.loads(BASELINES.read_text()))


def count() -> dict[str, int]:
    """The instructions of each workload; raises BenchError."""
    valgrind = shutil.which("valgrind")
    if valgrind is None:
        raise BenchError("valgrind is not installed: on Debian, apt-get install valgrind")
    workloads = [*PYTHON, "-m", "tools.bench.workloads"]
    _run(workloads)  # compiles the modules, which is slow under valgrind
    with tempfile.TemporaryDirectory() as folder:
        options = [
            "-q",
            "--tool=cachegrind",
            "--cache-sim=no",
            f"--cachegrind-out-file={folder}/%p",
        ]
        totals = {
            name: int(Path(folder, pid).read_bytes().rpartition(b"summary:")[2])
            for name, pid in map(str.split, _run([valgrind, *options, *workloads]).splitlines())
        }
    set_up = totals.pop("nothing")
    return {name: total - set_up for name, total in totals.items()}


def _run(argv: list[str]) -> str:
    environment = {"PYTHONHASHSEED": "0", "PYTHONPATH": os.environ.get("PYTHONPATH", "")}
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"the workloads failed:\n{done.stderr}")
    return done.stdout


def main() -> None:
    """Replace the baselines of this interpreter."""
    known, name, counts = baselines(), interpreter(), count()
    sys.stdout.write(f"{name}: {counts}, before: {known.get(name)}\n")
    BASELINES.write_text(json.dumps(known | {name: counts}, indent=2, sort_keys=True) + "\n")


if __name__ == "__main__":
    main()
