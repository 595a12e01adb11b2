"""No command imports a Python file only because it lies in the user's working folder."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.local.cluster import ProcessNode
from chaos.local.python_process import spawn_context
from tests.support import PACKAGES, ROOT

COMMAND = str(Path(sys.executable).with_name("quorumvault"))
STARTS_PYTHON = re.compile(r'sys\.executable,\s*"-[cm]"|"spawn"|"forkserver"')
PYTHON_IN_A_SCRIPT = re.compile(r'\bpython3?"?,? +(-[A-Za-z, -]*[cm])\b(?! .import sys;)')


@pytest.fixture
def run(tmp_path):
    """Runs a program beside files that are named like every module that it could import."""
    for name in {*sys.stdlib_module_names, *PACKAGES, "stackctl"}:
        (tmp_path / f"{name}.py").write_text(f"open('imported-{name}', 'w').close()\n")

    def run(*argv, code=0):
        done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert [each.name for each in tmp_path.glob("imported-*")] == []
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return run


@pytest.mark.slow
def test_the_command_that_starts_a_node_of_the_demo(run, tmp_path):
    assert "--config" in run(*ProcessNode(None, tmp_path).argv, "--help")


@pytest.mark.slow
def test_the_commands_for_containers(run):
    assert "usage" in run(ROOT / "deploy/compose.sh", code=2)


@pytest.mark.slow
def test_the_jobs_of_the_simulator(run):
    run(COMMAND, "chaos", "sim", "--seeds", "1", "--seconds", "1", "--jobs", "2")


@pytest.mark.gate
def test_the_demo_and_the_clients_of_a_benchmark(run):
    bench = shlex.join([COMMAND, "bench", "--clients=2", "--accounts=2", "--seconds=1", "--runs=1"])
    run(COMMAND, "demo", "--wan", "none", "--shards", "1", "--exec", bench)


@pytest.mark.parametrize("before", [None, ""])
def test_spawning_leaves_the_environment_of_other_programs_as_it_was(monkeypatch, before):
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)
    if before is not None:
        monkeypatch.setenv("PYTHONSAFEPATH", before)
    with spawn_context():
        assert os.environ["PYTHONSAFEPATH"]
    assert os.environ.get("PYTHONSAFEPATH") == before


def test_only_one_module_knows_how_to_start_python():
    sources = [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    starting = {path.name for path in sources if STARTS_PYTHON.search(path.read_text())}
    assert starting == {"python_process.py"}


def test_the_scripts_that_operators_run_start_python_with_a_safe_path():
    places = ("compose.sh", "docker-compose*.yml", "image/scripts/*.sh", "debian/root/usr/*/*")
    scripts = [path for each in places for path in (ROOT / "deploy").glob(each) if path.is_file()]
    starts = [
        (path.name, flags)
        for path in scripts
        for flags in PYTHON_IN_A_SCRIPT.findall(path.read_text())
    ]
    assert starts
    assert [(name, flags) for name, flags in starts if not {"P", "I"} & set(flags)] == []
