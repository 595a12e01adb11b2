"""GitHub's workflows. They cannot run here, so their only commands are calls of `make`."""

import re
import subprocess

import pytest
import yaml

from tests.support.docs.pages import ROOT
from tools.runs.parts import GATE

WORKFLOWS = sorted((ROOT / ".github/workflows").iterdir())


@pytest.mark.slow
def test_actionlint_accepts_the_workflows():
    folder = subprocess.check_output([ROOT / "clients/tools.sh", "actionlint"], text=True).strip()
    subprocess.check_call([f"{folder}/bin/actionlint", *WORKFLOWS], cwd=ROOT)


@pytest.mark.parametrize("workflow", WORKFLOWS, ids=lambda each: each.name)
def test_every_command_is_a_target_of_make(workflow):
    commands = set(re.findall(r"(?:run|script): (.*)", workflow.read_text()))
    assert commands
    setup = r"sudo chmod 666 /dev/kvm|rustup toolchain install (\S+) [^&;]* && rustup default \1"
    for command in (each for each in commands if not re.fullmatch(setup, each)):
        call = re.search(r"\bmake (?:-C (\w+) )?([\w-]+)", command)
        assert call, command
        assert f"\n{call[2]}:" in (ROOT / (call[1] or "") / "Makefile").read_text()


def test_each_part_of_the_gate_has_a_weekly_job():
    jobs = yaml.safe_load((ROOT / ".github/workflows/scheduled.yml").read_text())["jobs"]
    assert jobs["weekly"]["strategy"]["matrix"]["part"] == [*(x.name for x in GATE), "platforms"]


@pytest.mark.parametrize(
    ("job", "script"),
    [("android", "kotlin/android/build-libraries.sh"), ("apple", "swift/build-xcframework.sh")],
)
def test_a_release_job_adds_the_targets_that_it_compiles_for(job, script):
    builds = re.findall(r"(?m)^build \S+ (.*)", (ROOT / "clients" / script).read_text())
    needed = {each for each in " ".join(builds).split() if not each[-1].isdigit()}
    steps = yaml.safe_load((ROOT / ".github/workflows/release.yml").read_text())["jobs"][job]
    (added,) = re.findall(r"rustup toolchain install .*? --target (\S+)", str(steps))
    assert set(added.split(",")) == needed
