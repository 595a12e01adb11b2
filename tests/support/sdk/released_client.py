"""The Python SDK of release 0.9.0, from git, as the package `released_sdk`.

It is a client that shares no flow with the core, and a test can edit its source while it runs.
"""

from __future__ import annotations

import io
import re
import subprocess
import tarfile
from typing import TYPE_CHECKING

from tests.support import ROOT
from tests.support.releases import COMMITS

if TYPE_CHECKING:
    from pathlib import Path

HELPERS = ("client", "effects", "python_flows", "served_vault")
"""Its helpers for tests, which become modules of the package."""
EXAMPLE = "docs/examples/conformance_client.py"


def extract(folder: Path, commit: str = COMMITS["0.9.0"]) -> None:
    """Write the package into this folder. It uses today's engines and conformance test."""
    helpers = [f"tests/support/sdk/{name}.py" for name in HELPERS]
    command = ["git", "archive", commit, "quorumvault", EXAMPLE, *helpers]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(command, cwd=ROOT))) as archive:
        for member in archive:
            if member.name.endswith(".py"):
                name = re.sub(r"^(quorumvault|tests/support/sdk|docs/examples)/", "", member.name)
                path = folder / "released_sdk" / name
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(_renamed(archive.extractfile(member).read().decode()))


def _renamed(source: str) -> str:
    source = source.replace("quorumvault.conformance", "chaos.conformance")
    # Each SDK installs a hook on its logger when it is imported, so two must not share one.
    source = source.replace('getLogger("quorumvault")', 'getLogger("released_sdk")')
    ours = r"(quorumvault\b|tests\.support\.sdk)"
    return re.sub(rf'(?m)(^ *from |^ *import |"(?=quorumvault\.)){ours}', r"\1released_sdk", source)
