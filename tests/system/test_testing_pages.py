"""The tests, commands and schedule that the manual shows for `quorumvault.testing` run as written.

So does the `conftest.py` that the manual of 0.7.0 showed, because people have copied it.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.notation import read_schedule
from tests.support import ROOT
from tests.support.abilities import skip_unless_mounting_is_allowed
from tests.support.docs.pages import blocks

pytestmark = pytest.mark.system

PAGE = blocks("docs/apps/chaos-tests.md")
SIGN_IN_TEST, *_ = PAGE.pop("Sign-in limits and webhooks")  # clients/tests runs the one for Node.
(EXAMPLE,), (POWER_CUT,), (REPORT,), _, (SESSION,), (SCRIPT, DEMO), (SCHEDULE, PLAY) = PAGE.values()
(APP_TEST,) = blocks("docs/apps/python.md")["Testing your app"]
(README_TEST,) = [each for each in blocks("README.md")["Break it"] if "local_vault" in each]
COMMAND = f"{sys.prefix}/bin/quorumvault"

COPIED_CONFTEST = ROOT / "tests/support/system/copied_conftest.txt"
TESTS_WITH_THAT_CONFTEST = """
import pathlib, pytest

def test_a_new_phone_recovers_the_key(vault, account, tmp_path):
    key = vault.register("correct horse battery staple").backup_key
    new_phone = vault.for_account(account, state_file=tmp_path / "new-phone.json")
    assert new_phone.recover("correct horse battery staple") == key

@pytest.mark.parametrize("_", range(2))
def test_the_account_is_new(_, vault, connection_file):
    assert vault.status().state == "none"
    vault.register("correct horse battery staple")
    with pathlib.Path("vaults").open("a") as vaults:
        print(connection_file, file=vaults)
"""


def run(command: list[str], folder: Path, **variables: str) -> str:
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("QUORUMVAULT_CO")}
    done = subprocess.run(
        command, cwd=folder, env=inherited | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def shell(script: str, folder: Path) -> str:
    return run(["/bin/sh", "-ec", script], folder, PATH=f"{sys.prefix}/bin:{os.environ['PATH']}")


def run_tests(folder: Path, *files: str, **variables: str) -> str:
    for number, text in enumerate(files):
        (folder / f"test_{number}.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-W", "error", "--strict-markers"]
    return run(command, folder, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", **variables)


@pytest.fixture
def running(shared_vault, tmp_path) -> Path:
    """The connection file of a vault that is already running."""
    (file := tmp_path / "connection.json").write_text(json.dumps(shared_vault.connection))
    return file


def test_the_first_example_passes(tmp_path):
    assert " 1 passed in " in run_tests(tmp_path, EXAMPLE)


def test_the_example_with_sign_in_limits_and_a_webhook_passes(tmp_path):
    assert " 1 passed in " in run_tests(tmp_path, SIGN_IN_TEST)


def test_a_power_cut_takes_at_most_twenty_lines(tmp_path):
    assert len(POWER_CUT.splitlines()) <= 20
    skip_unless_mounting_is_allowed()
    assert " 1 passed in " in run_tests(tmp_path, POWER_CUT)


@pytest.mark.gate
def test_the_tests_of_the_readme_and_of_the_python_page_pass(tmp_path):
    assert " 2 passed in " in run_tests(
        tmp_path, README_TEST, APP_TEST, QUORUMVAULT_COMMAND=COMMAND
    )


@pytest.mark.gate
def test_the_examples_of_a_report_and_of_a_session_pass(tmp_path):
    assert " 2 passed in " in run_tests(tmp_path, REPORT, SESSION)


@pytest.mark.gate
def test_a_script_injects_faults_into_a_demo(tmp_path):
    (tmp_path / "faults.sh").write_text(SCRIPT)
    lines = shell(DEMO, tmp_path).splitlines()
    faults = ["kill", "kill", "start", "start", "partition", "disk-slow", "heal:"]
    assert [line.split()[0] for line in lines] == faults


@pytest.mark.gate
def test_the_schedule_is_played_and_saved(tmp_path):
    (tmp_path / "faults.txt").write_text(SCHEDULE)
    assert "no rule was broken" in shell(PLAY, tmp_path)
    written, played = (
        [each.fault for each in read_schedule(text, "the schedule")]
        for text in (SCHEDULE, (tmp_path / "played.txt").read_text())
    )
    assert played == written


def vault_of_the_copied_conftest(folder: Path, **variables: str) -> Path:
    """The connection file of the one vault that all tests have used."""
    (folder / "conftest.py").write_text(COPIED_CONFTEST.read_text())
    assert " 3 passed in " in run_tests(folder, TESTS_WITH_THAT_CONFTEST, **variables)
    (used,) = set((folder / "vaults").read_text().splitlines())
    return Path(used)


@pytest.mark.gate
def test_the_copied_conftest_starts_one_vault_and_removes_it(tmp_path):
    assert not vault_of_the_copied_conftest(tmp_path, QUORUMVAULT_COMMAND=COMMAND).parent.exists()


def test_the_copied_conftest_uses_a_running_vault(running, tmp_path):
    assert vault_of_the_copied_conftest(tmp_path, QUORUMVAULT_CONNECTION=str(running)) == running


def test_the_test_of_the_python_page_uses_a_running_vault_and_starts_none(running, tmp_path):
    variables = {"QUORUMVAULT_CONNECTION": str(running), "QUORUMVAULT_COMMAND": "/nowhere"}
    assert " 1 passed in " in run_tests(tmp_path, APP_TEST, **variables)
