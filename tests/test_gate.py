"""The gate's verdict, its resumption and its cleanup, with short shell commands as its parts."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT
from tests.support.deploy.builds import empty_image
from tests.support.deploy.compose_stack import docker
from tests.support.waiting import wait_until
from tools.runs import leftovers, requirements

pytestmark = pytest.mark.slow

PROGRAM = """
import sys
from tools.runs.gate import run_gate
from tools.runs.parts import Part
parts = []
for name, script in {scripts!r}.items():
    earlier = tuple(each.name for each in parts)
    command = ("sh", "-c", f"echo {{name}} >>$OUT/ran; {{script}}")
    parts.append(Part(name, command, earlier, is_essential=name == "setup"))
sys.exit(run_gate(parts))
"""
HANGS_ONCE = (
    "[ -e $OUT/pid ] || { setsid sleep 999 & echo $! >$OUT/new; mv $OUT/new $OUT/pid; wait; }"
)
PYTEST = f"{sys.executable} -B -m pytest -v -p no:cacheprovider -p no:schemathesis"


class Repository:
    """A repository that has only the gate's own code."""

    def __init__(self, out):
        self.out, self.root = out, out / "repository"
        files = [*ROOT.glob("tools/runs/*.py"), ROOT / "deploy/release/commits.txt"]
        files.append(ROOT / "tools/__init__.py")
        for file in files:
            copy = self.root / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, copy)
        self.shell("git init -q && touch file && git add . && commit")

    def shell(self, script):
        commit = (
            "commit() { git -c user.name=test -c user.email=test@localhost commit -qam change; }"
        )
        variables = {"PATH": os.environ["PATH"]}
        subprocess.run(
            ["/bin/sh", "-ec", f"{commit}\n{script}"], cwd=self.root, env=variables, check=True
        )

    def start(self, *arguments):
        return subprocess.Popen(
            ["/usr/bin/env", "--default-signal", sys.executable, "-S", *arguments],
            cwd=self.root,
            # The gate of a test must not see the containers of other tests.
            env={
                "PATH": os.environ["PATH"],
                "OUT": self.out,
                "ARGS": "-k few",
                "DOCKER_HOST": f"unix://{self.out}/absent",
            },
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def gate(self, interruption=None, **scripts):
        """Return the exit code and the output, with single spaces."""
        with self.start("-c", PROGRAM.format(scripts=scripts)) as process:
            if interruption:
                wait_until((self.out / "pid").exists, "a part hangs", 120)
                process.send_signal(interruption)
            said = process.communicate()[0]
        return process.returncode, " ".join(said.split())

    def verdict(self):
        with self.start("-m", "tools.runs.record") as process:
            return process.communicate()[0].splitlines()[-1]

    def ran(self):
        return " ".join((self.out / "ran").read_text().split())


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_a_pass_holds_only_for_its_commit_and_needs_nothing_of_the_checkout(repository):
    assert "has NOT passed" in repository.verdict()
    repository.shell("touch untracked")
    code, said = repository.gate(one='[ -e file ] && [ ! -e untracked ] && [ -z "$ARGS" ]')
    assert code == 0, said
    assert "has passed" in repository.verdict()
    repository.shell("echo change >file")
    assert repository.gate(one="true") == (
        1,
        "The gate tests a commit. Commit or undo your changes first.",
    )
    repository.shell("commit")
    assert "has NOT passed" in repository.verdict()


@pytest.mark.parametrize("script", ["false", "kill -9 $$", "./absent"])
def test_a_failed_part_is_named_stops_no_other_and_is_not_resumed(repository, script):
    code, said = repository.gate(one="true", two=script, three="true")
    assert code == 1
    assert "To repeat it" in said
    assert repository.verdict().endswith("because of: two.")
    assert repository.gate(one="true", two="true", three="true")[0] == 0
    assert repository.ran() == "one two three one two three"


def test_a_part_that_could_not_run_is_no_pass(repository):
    code, said = repository.gate(setup="false", one="true")
    assert (code, repository.ran()) == (1, "setup")
    assert "one NOT RUN" in said
    (repository.out / "test_it.py").write_text("import pytest\ndef test(): pytest.skip()")
    code, said = repository.gate(one=f"{PYTEST} $OUT/test_it.py")
    assert code == 1
    assert "one INCOMPLETE" in said


@pytest.mark.parametrize("change", ["echo change >file", "git checkout -q HEAD~"])
def test_a_change_of_the_clone_during_the_run_fails_it(repository, change):
    repository.shell("echo second >file; commit")
    assert repository.gate(one=change)[0] == 1
    assert repository.verdict().endswith("because of: clone.")


@pytest.mark.parametrize("interruption", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize(("first", "code"), [("true", 0), ("false", 1)])
def test_an_interrupted_run_leaves_no_process_and_keeps_its_results(
    repository, interruption, first, code
):
    parts = {"one": first, "two": HANGS_ONCE, "three": "true"}
    assert repository.gate(interruption, **parts)[0] == 130
    assert not Path("/proc", (repository.out / "pid").read_text().strip()).exists()
    assert "has NOT passed" in repository.verdict()
    assert repository.gate(**parts)[0] == code
    assert repository.ran() == "one two two three"


@pytest.mark.parametrize("workers", [0, 1])
def test_an_interruption_does_not_erase_the_failure_of_a_test(repository, workers):
    (repository.out / "test_it.py").write_text("def test(): assert False")
    script = f"{PYTEST} -n {workers} $OUT/test_it.py; {HANGS_ONCE}"
    repository.gate(signal.SIGINT, one=script)
    assert (repository.gate(one="true")[0], repository.ran()) == (1, "one")


def test_a_killed_gate_interrupts_its_part_and_keeps_the_parts_failure(repository):
    (repository.out / "test_it.py").write_text("def test(): assert False")
    script = f"{PYTEST} $OUT/test_it.py; trap 'rm $OUT/pid' INT; touch $OUT/pid; "
    repository.gate(
        signal.SIGKILL, one="true", two=f"{script}while [ -e $OUT/pid ]; do sleep 0.1; done"
    )
    wait_until(lambda: not (repository.out / "pid").exists(), "the part is interrupted")
    assert (repository.gate(one="true", two="true")[0], repository.ran()) == (1, "one two")


@pytest.mark.parametrize(
    "change",
    [
        "echo change >file; commit",
        "echo change >target/gate/source/file",
        "touch target/gate/source/conftest.py",
        "rm -r target",
        "truncate --size 9 dist/gate/*/record.json",
    ],
)
def test_a_run_begins_anew_after_any_change(repository, change):
    repository.gate(signal.SIGINT, one="true", two=HANGS_ONCE)
    repository.shell(change)
    assert repository.gate(one="true", two=HANGS_ONCE)[0] == 0
    assert repository.ran() == "one two one two"


def test_a_machine_is_told_all_that_it_lacks_at_once(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setitem(requirements.FREE_GIB, "checkout", 10**9)
    with pytest.raises(SystemExit) as refused:
        requirements.require()
    for remedy in ("as root", "install docker.io", "micromamba", "--unshallow", "GiB free"):
        assert remedy in str(refused.value)


@pytest.mark.parametrize(("error", "goes_on"), [("KeyboardInterrupt", False), ("OSError", True)])
def test_ctrl_c_ends_a_part_even_if_the_cleanup_of_its_test_fails(tmp_path, error, goes_on):
    (tmp_path / "test_two.py").write_text(
        "import pytest\npytestmark = pytest.mark.gate\n"
        f"def test_first():\n try: raise {error}\n finally: assert False\ndef test_second(): pass\n"
    )
    argv = [*PYTEST.split(), "-p", "tests.conftest", tmp_path]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "test_first FAILED" in done.stdout, done.stdout + done.stderr
    assert ("test_second PASSED" in done.stdout) == goes_on


@pytest.mark.gate
def test_a_volume_is_removed_with_the_unnamed_container_that_uses_it():
    volume = f"{leftovers.TEST_PREFIX}leftover"
    container = docker("create", f"--volume={volume}:/data", empty_image()).strip()
    leftovers.remove("volume", {volume})
    assert container not in docker("ps", "--all", "--quiet", "--no-trunc")
    assert volume not in docker("volume", "ls", "--quiet").split()
