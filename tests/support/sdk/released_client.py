"""The Python SDK of the last release, with the core that was compiled from that release's source.

`Build.of` gives a commit today's extension module, which has today's core and so hides every
difference between the two clients.
"""

from __future__ import annotations

import functools
import importlib.util
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from quorumvault_engines import _engines
from tests.support import ROOT
from tests.support.machine import claim
from tests.support.releases import COMMITS, LATEST
from tools.bench.builds import Build

if TYPE_CHECKING:
    from types import ModuleType

SOURCE = ROOT / f"target/released/sdk-{LATEST}"
EXTENSION = SOURCE / "quorumvault_engines" / Path(_engines.__file__).name
COMPILE = "cargo build --quiet --locked --profile quick --no-default-features --features python"


def build() -> Build:
    """The release's source. Its extension is compiled once, and lacks what only a node needs."""
    with claim("build of a released SDK"):
        if not EXTENSION.exists():
            SOURCE.mkdir(parents=True, exist_ok=True)
            archive, unpack = ["git", "archive", COMMITS[LATEST]], ["tar", "-x", "-C", SOURCE]
            subprocess.run(unpack, input=subprocess.check_output(archive, cwd=ROOT), check=True)
            variables = {
                "CARGO_TARGET_DIR": str(SOURCE / "target"),
                "PYO3_PYTHON": sys.executable,
                "PYO3_BUILD_EXTENSION_MODULE": "1",
            }
            subprocess.run(
                COMPILE.split(), cwd=EXTENSION.parent, env=os.environ | variables, check=True
            )
            (SOURCE / "target/quick/lib_engines.so").rename(EXTENSION)
            shutil.rmtree(SOURCE / "target")
    return Build(source=SOURCE)


@functools.cache
def engines() -> ModuleType:
    """The release's extension module, loaded beside today's."""
    build()
    spec = importlib.util.spec_from_file_location("released._engines", EXTENSION)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
