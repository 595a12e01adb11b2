"""Which modules a command imports; this decides its start-up time."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT

NOT_FOR_A_FOLDER = {
    *("aiohttp", "asyncio", "fsspec", "jwt", "lmdb", "pkcs11", "prometheus_client", "ssl"),
    *("rich.progress", "zxcvbn", "quorumvault._io.runner", "quorumvault.connection"),
    *("quorumvault.vault", "quorumvault.storage.remote"),
    *("chaos", "cluster", "hsm", "node", "quorumvault_admin.client"),
}
RUN = """
import sys
from quorumvault_cli import main
try:
    main()
except SystemExit as end:
    assert not end.code, end.code
print(*sys.modules, file=sys.stderr)
"""


def modules_of(home: Path, *words: str) -> set[str]:
    """All modules that a successful command has imported."""
    done = subprocess.run(
        [sys.executable, "-c", RUN, *words],
        cwd=ROOT, env={"HOME": str(home), "PATH": "/usr/bin:/bin"},
        capture_output=True, text=True, timeout=60, check=True,
    )  # fmt: skip
    return set(done.stderr.splitlines()[-1].split())


def commands_of(modules: set[str]) -> set[str]:
    """The imported modules of top-level commands."""
    from quorumvault_cli.program import COMMANDS, GROUPS

    return {name for name in (*COMMANDS, *GROUPS) if f"quorumvault_cli.{name}" in modules}


def test_version_imports_no_command(tmp_path):
    assert commands_of(modules_of(tmp_path, "--version")) == {"completion"}


@pytest.mark.slow
def test_a_backup_to_a_folder_imports_neither_the_sdk_nor_a_provider_nor_other_commands(tmp_path):
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "one").write_bytes(b"one")
    modules_of(
        tmp_path, *("backup", "enable", "--key", "--storage", str(tmp_path / "copies")),
        *("--digits-file", str(tmp_path / "digits")),
    )  # fmt: skip
    for words in (("create", "photos"), ("restore", "back"), ("status",)):
        paths = [str(tmp_path / word) for word in words[1:]]
        modules = modules_of(tmp_path, "backup", words[0], *paths)
        assert sorted(modules & NOT_FOR_A_FOLDER) == [], words
        assert commands_of(modules) == {"backup", "completion"}
