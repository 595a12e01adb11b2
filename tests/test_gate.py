"""The gate's verdict, its record and its cleanup, with short shell commands as its parts."""

import fcntl
import signal
import subprocess
from pathlib import Path

import pytest

from tests.support import ROOT
from tests.support.gate_repository import PYTEST, RECORD, Repository
from tests.support.waiting import wait_until
from tools.runs import requirements

pytestmark = pytest.mark.slow

RELEASABLE = "has passed the gate, and can be released."
HANGS_ONCE = (
    "[ -e $OUT/pid ] || { setsid sleep 999 & echo $! >$OUT/new; mv $OUT/new $OUT/pid; wait; }"
)


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_a_pass_holds_only_for_its_product_and_needs_nothing_of_the_checkout(repository):
    assert "has NOT passed" in repository.report()
    repository.shell("touch untracked")
    code, said = repository.gate(one='[ -e file ] && [ ! -e untracked ] && [ -z "$ARGS" ]')
    assert code == 0, said
    assert repository.report().endswith(RELEASABLE)
    repository.shell("rm -r untracked dist target; echo prose >README.md; commit")
    assert (repository.gate()[0], repository.ran()) == (0, "")
    repository.shell("echo change >file")
    assert repository.gate() == (1, "The gate tests a commit. Commit or undo your changes first.")
    repository.shell("commit")
    assert repository.report().endswith("because of: one, two, all.")
    assert "another product, which count as no pass" in repository.gate()[1]
    assert repository.ran() == "setup one two all"
    assert len((repository.root / RECORD).read_text().splitlines()) == 3


@pytest.mark.parametrize("script", ["false", "kill -9 $$", "./absent"])
def test_a_failed_part_stops_no_other_and_its_failure_outlasts_a_mend(repository, script):
    code, said = repository.gate(one=script)
    assert code == 1
    assert "To repeat it" in said
    assert repository.report().endswith("because of: one.")
    repository.shell("echo mend >tests/one; commit")
    assert (repository.gate()[0], repository.ran()) == (0, "setup one")
    assert "one failed on" in repository.report()


@pytest.mark.parametrize("scripts", [("false", "true"), ("true", "false")])
def test_a_part_that_fails_and_passes_is_flaky_until_each_failure_has_a_cause(repository, scripts):
    for script in scripts:
        repository.gate("one", one=script)
    code, said = repository.gate()
    assert (code, repository.ran()) == (1, "setup two all")
    assert "one FLAKY" in said
    for wrong in (("--cause=why",), ("two", "--cause=why"), ("one", "--cause= ")):
        assert repository.gate(*wrong)[0] == 2
    repository.gate("one", "--cause", "The mirror in Zürich was down.")
    assert "The mirror in Zürich was down." in repository.report()
    assert (repository.gate()[0], repository.ran()) == (0, "")
    repository.gate("one", one="false")
    assert "one FLAKY" in repository.report()


def test_a_cause_is_no_pass(repository):
    repository.gate(one="false")
    repository.gate("one", "--cause=The mirror was down.")
    assert repository.report().endswith("because of: one.")
    assert (repository.gate()[0], repository.ran()) == (0, "setup one")


def test_a_part_that_could_not_run_is_neither_a_pass_nor_a_failure(repository):
    code, said = repository.gate(setup="mkdir target; false")
    assert (code, repository.ran()) == (1, "setup")
    assert "one NOT RUN" in said
    (repository.out / "test_it.py").write_text("import pytest\ndef test(): pytest.skip()")
    code, said = repository.gate(setup="mkdir target", one=f"{PYTEST} $OUT/test_it.py")
    assert code == 1
    assert "one INCOMPLETE" in said
    assert (repository.gate()[0], repository.ran()) == (0, "setup one")


@pytest.mark.parametrize("name", ["file", "untracked.py", "tests/untracked.json"])
def test_a_single_part_tests_a_changed_working_tree_and_records_nothing(repository, name):
    repository.shell(f"echo change >{name}")
    code, said = repository.gate("one", one=f"grep change {name}")
    assert (code, repository.ran()) == (0, "setup one")
    assert "nothing is recorded" in said
    assert "one NOT RUN" in repository.report()


def test_beside_a_running_gate_only_a_named_part_runs_and_records_nothing(repository):
    repository.gate("two")
    with (repository.root / "target/gate/lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "already running" in repository.gate()[1]
        assert repository.ran() == ""
        code, said = repository.gate("one", one="[ -e target/gate/lock ]")
    assert (code, repository.ran()) == (0, "setup one")
    assert "nothing is recorded" in said
    assert "one NOT RUN" in repository.report()


@pytest.mark.parametrize(
    "merge",
    ["git merge -q --no-edit first", f"git show first:{RECORD} >dist/gate/downloaded.jsonl"],
)
def test_two_machines_complete_one_record(repository, merge):
    assert repository.gate("one")[0] == 0
    repository.shell("commit; git branch first; git reset -q --hard HEAD~; rm -r dist target")
    assert repository.gate("two", "all")[0] == 0
    repository.shell(f"commit; {merge}")
    assert (repository.gate()[0], repository.ran()) == (0, "")
    repository.shell(f"rm -r dist; sed -i 's/$/\\r/' {RECORD}")
    assert repository.report().endswith(RELEASABLE)


@pytest.mark.parametrize(
    "damage", ["truncate --size -9", "sed -i s/FAILED/passed/", "echo [] >>", "printf '\\377' >>"]
)
def test_a_damaged_record_counts_as_no_pass_and_is_kept(repository, damage):
    repository.gate(one="false")
    repository.shell(f"{damage} {RECORD}")
    damaged = (repository.root / RECORD).read_bytes()
    assert repository.report().endswith("because of: one, two, all.")
    assert "is damaged, and counts as no pass" in repository.gate()[1]
    assert repository.ran() == "setup one two all"
    assert ("one FLAKY" in repository.report()) == (b"FAILED" in damaged)
    assert [each.read_bytes() for each in repository.root.glob("dist/gate/damaged-*")] == [damaged]


@pytest.mark.parametrize(
    ("before", "body", "options", "outcome"),
    [
        ("", "pass", "", "passed"),
        ("", "pass", "-n 2", "passed"),
        ("", "assert False", "", "FAILED"),
        ("", "pytest.skip()", "", "INCOMPLETE"),
        ("", "raise KeyboardInterrupt", "", "NOT RUN"),
        ("", "open('file', 'w').write('change')", "", "NOT RUN"),
        ("touch nohup.out;", "pass", "", "passed"),
        ("touch conftest.py;", "pass", "", "NOT RUN"),
        ("MAKEFLAGS=i", "pass", "", "NOT RUN"),
        ("PYTEST_ADDOPTS=-ktest", "pass", "", "NOT RUN"),
        ("unset MAKELEVEL;", "pass", "", "NOT RUN"),
    ],
)
def test_the_gate_accepts_a_whole_run_of_test_all(repository, before, body, options, outcome):
    (repository.root / "tests/test_it.py").write_text(f"import pytest\ndef test(): {body}")
    command = f"{PYTEST} {options} -p tools.runs.ci_result tests"
    repository.shell(f"commit; export MAKELEVEL=1; {before} {command} || true")
    assert not (repository.root / RECORD).exists()
    assert f"all {outcome}" in repository.report()


@pytest.mark.parametrize("change", ["echo change >file", "git checkout -q HEAD~"])
def test_no_part_passes_in_a_clone_that_has_changed(repository, change):
    repository.shell("echo second >file; commit")
    assert repository.gate("two", two=change)[0] == 1
    assert repository.gate(two=change)[0] == 1
    assert repository.report().endswith("because of: two, all.")


def test_the_clone_is_reset_for_each_run_and_keeps_its_builds_only_for_one_product(repository):
    repository.gate("one", one="mkdir target; touch conftest.py; echo change >file")
    is_reset = "[ -e target ] && [ ! -e conftest.py ] && [ ! -s file ]"
    assert repository.gate(one=is_reset)[0] == 0
    repository.shell("echo second >file; commit")
    assert repository.gate(one="[ ! -e target ]")[0] == 0


@pytest.mark.parametrize("interruption", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interrupted_run_leaves_no_process_and_keeps_its_results(repository, interruption):
    assert repository.gate(interruption=interruption, two=HANGS_ONCE)[0] == 130
    assert not Path("/proc", (repository.out / "pid").read_text().strip()).exists()
    assert repository.report().endswith("because of: two, all.")
    assert (repository.gate()[0], repository.ran()) == (0, "setup two all")


@pytest.mark.parametrize("workers", [0, 1])
def test_an_interruption_does_not_erase_the_failure_of_a_test(repository, workers):
    (repository.out / "test_it.py").write_text("def test(): assert False")
    script = f"{PYTEST} -n {workers} $OUT/test_it.py; {HANGS_ONCE}"
    repository.gate(interruption=signal.SIGINT, one=script)
    assert repository.gate()[0] == 1
    assert "one FLAKY" in repository.report()


def test_a_killed_gate_interrupts_its_part_and_keeps_the_parts_failure(repository):
    (repository.out / "test_it.py").write_text("def test(): assert False")
    script = f"""{PYTEST} $OUT/test_it.py
        until grep -q FAILED {repository.root / RECORD}; do sleep 0.1; done
        trap 'rm $OUT/pid' INT; touch $OUT/pid
        while [ -e $OUT/pid ]; do sleep 0.1; done"""
    repository.gate(interruption=signal.SIGKILL, two=script)
    wait_until(lambda: not (repository.out / "pid").exists(), "the part is interrupted")
    assert (repository.gate()[0], repository.ran()) == (1, "setup two all")
    assert "two FLAKY" in repository.report()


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
        "import pytest\npytestmark = pytest.mark.search\n"
        f"def test_first():\n try: raise {error}\n finally: assert False\ndef test_second(): pass\n"
    )
    argv = [*PYTEST.split(), "-p", "tests.conftest", tmp_path]
    done = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "test_first FAILED" in done.stdout, done.stdout + done.stderr
    assert ("test_second PASSED" in done.stdout) == goes_on
