"""A test can break the Compose stack as people have it, and its verdict is true.

The stack has the defaults of the compose file, but a project and an image tag of its own.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from typer.testing import CliRunner

from chaos.docker.compose_driver import NOT_ON_A_STACK
from chaos.docker.driver import NEVER
from chaos.driver import unsupported
from chaos.notation import KINDS, usage
from quorumvault.testing import ComposeVault, DemoError, RuleBroken
from quorumvault_cli.program import app
from tests.chaos.test_notation import example
from tests.support import forked
from tests.support.deploy.builds import ENVIRONMENT, empty_image
from tests.support.deploy.compose_stack import (
    KEEPERS_KEY,
    KEEPERS_PASSWORD,
    READY_S,
    docker,
    kept,
    own_stack,
    processes,
    vault,
)
from tests.support.docs.pages import blocks
from tests.support.system import fault_effects as effects
from tests.support.system.known_bug import LEADER_FORGETS, SHARE_BEFORE_CHARGE, patched_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.gate, pytest.mark.timeout(3600)]

REFUSED = unsupported(NEVER | NOT_ON_A_STACK)
CHECKS = effects.checks_for(KINDS.keys() - REFUSED)
MANUAL = blocks("docs/apps/chaos-tests.md")
(FIRST_TEST,), *_ = MANUAL.values()
ALL_CHECKS = dict(re.findall(r"(\w+)=(\S+)", MANUAL["Break the Compose stack"][0].splitlines()[0]))
"""The settings of the manual's `make up`."""
MAINTENANCE = (
    ("replace", (), {"SEAT": "4", "CONFIRM": "yes"}),
    ("renew", (), {}),
    *(("rotate-authority", (step,), {}) for step in ("next", "switch", "finish")),
)
WHERE_IS_CLUSTER = "import cluster; print(*cluster.__path__)"
TEST_OF_THE_LEADER = """
pytest_plugins = ["quorumvault.testing"]

def test_elections(compose_vault):
    with compose_vault.load():
        compose_vault.partition([compose_vault.leader("alice")])
"""
TEST_OF_THE_SHARES = """
from concurrent.futures import ThreadPoolExecutor

pytest_plugins = ["quorumvault.testing"]

def test_guesses_at_a_node_that_reaches_all_but_the_leader(compose_vault):
    vault, quick = compose_vault, {"hazmat_identity_ksf": True}
    vault.client("alice", **quick).register("right")
    with vault.load():
        leader = vault.leader("alice")
        entry, *others = set(vault.nodes) - {leader}
        phones = [vault.client("alice", node=entry, timeout_s=10, **quick) for _ in range(16)]
        vault.partition([leader, *others], [entry, *others])
        with ThreadPoolExecutor(len(phones)) as pool:
            for phone in phones:
                pool.submit(phone.recover, "wrong")
"""
KILLED_TEST = """
pytest_plugins = ["quorumvault.testing"]

def test_hangs(compose_vault):
    compose_vault.partition([1, 2])
    compose_vault.inject("unplug", 3)
    compose_vault.kill(1, 2, 3, 4, 5)
    print("\\nhanging", flush=True)
    input()
"""


@pytest.fixture(autouse=True)
def _no_other_project(monkeypatch):
    for name in os.environ.keys() - ENVIRONMENT:
        monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def stack(tmp_path_factory):
    """After a plain `docker compose up`, so without a connection file on the host."""
    with own_stack(tmp_path_factory.mktemp("compose")) as stack:
        (stack.deploy / "docker-compose.override.yml").unlink()
        stack.build_image()
        stack.compose("up", "-d")
        yield stack


@pytest.fixture
def broken(stack):
    with ComposeVault(stack.deploy) as made:
        yield made


def inject(stack, *words):
    done = forked.run(["chaos", "inject", "--compose", stack.deploy, *words])
    return done.returncode, done.stdout + done.stderr


def users_pytest(stack, folder, text):
    (folder / "test_mine.py").write_text(text)
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "QUORUMVAULT_COMPOSE": str(stack.deploy)}
    return subprocess.Popen(
        [sys.executable, "-m", "pytest", "-s", "-Werror"],
        cwd=folder,
        env=ENVIRONMENT | variables | {"TMPDIR": str(folder)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.parametrize(
    "_", [0, *(pytest.param(n, marks=pytest.mark.search) for n in range(1, 6))]
)
def test_the_manuals_first_test_passes_with_only_the_fixtures_name_changed(stack, tmp_path, _):
    with users_pytest(stack, tmp_path, FIRST_TEST.replace("local_vault", "compose_vault")) as run:
        said = run.communicate()[0]
    assert " 1 passed in " in said
    assert f"Compose project: {stack.project}" in said
    assert stack.all_ready()


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_the_effect_of_each_fault_is_seen_from_outside(broken, check):
    check(broken)


def test_every_other_fault_is_refused_and_breaks_nothing(stack, broken):
    before = processes(stack)
    for name, reason in REFUSED.items():
        with pytest.raises(DemoError) as error:
            broken.inject(" ".join(example(KINDS[name])))
        assert error.value.outcome == "refused", usage(KINDS[name])
        assert reason in str(error.value) or "volume" in str(error.value)
    assert processes(stack) == before


def test_a_second_test_or_command_is_refused(stack, broken):
    with pytest.raises(DemoError, match="another test or 'chaos inject' is breaking the stack"):
        ComposeVault(stack.deploy)
    assert inject(stack, "kill", "1")[0] == 2
    assert effects.liveness(broken, 1) == "alive"


def test_a_partition_outlives_its_command_and_the_death_of_all_nodes(stack):
    stack.compose("run", "--rm", "-T", "export", "connection")
    stack.nodes = [1, 2, 3, 4, 5]
    try:
        for words in ("partition 1,2", "kill 1 2 3 4 5", "start 1 2 3 4 5"):
            code, said = inject(stack, *words.split())
            assert (code, f"Compose project: {stack.project}" in said) == (0, True), said
        effects.until_heard(stack, 3, [4, 5])
        effects.until_heard(stack, 1, [2])
    finally:
        assert inject(stack, "heal")[0] == 0
    effects.until_heard(stack, 1, [2, 3, 4, 5])


def test_a_partition_outlives_a_restart_of_all_nodes_by_hand(stack, broken):
    broken.partition([1, 2])
    docker("restart", "--time=0", *stack.containers)
    wait_until(lambda: all(effects.incarnation(broken, n) for n in broken.nodes), "all answer")
    effects.until_heard(broken, 3, [4, 5])
    effects.until_heard(broken, 1, [2])


@pytest.mark.parametrize("fault", ["kill", "pause", "unplug", "drain", "partition"])
def test_a_test_refuses_a_stack_with_a_fault_until_it_is_healed(stack, fault):
    assert inject(stack, fault, "2")[0] == 0
    try:
        with pytest.raises(DemoError, match=r"is not whole .*chaos inject --compose .* heal"):
            ComposeVault(stack.deploy)
    finally:
        assert inject(stack, "heal")[0] == 0
    ComposeVault(stack.deploy).close()


def test_healing_works_after_a_killed_test_with_all_nodes_down(stack, tmp_path):
    with users_pytest(stack, tmp_path, KILLED_TEST) as run:
        assert any("hanging" in line for line in run.stdout)
        run.send_signal(signal.SIGKILL)
    wait_until(lambda: not list(tmp_path.glob("quorumvault-compose-*")), "its keys are deleted")
    assert "running" not in processes(stack)
    code, said = inject(stack, "heal")
    assert (code, "healthy: 2 more nodes may fail" in said) == (0, True), said


def test_without_root_a_partition_is_refused_and_unplugging_works(stack, monkeypatch):
    def as_a_user(*words):
        with monkeypatch.context() as patch:
            patch.setattr("chaos.docker.network.os.geteuid", lambda: 1000)
            return CliRunner().invoke(app, ["chaos", "inject", f"--compose={stack.deploy}", *words])

    refusal = str(as_a_user("partition", "1").exception)
    assert "sudo" in refusal
    assert "unplug" in refusal
    assert as_a_user("unplug", "1").exit_code == as_a_user("heal").exit_code == 0
    assert inject(stack, "partition", "1")[0] == 0
    try:
        assert "only root can keep or end that" in str(as_a_user("heal").exception)
    finally:
        assert inject(stack, "heal")[0] == 0


def test_the_folder_of_another_clone_reaches_no_stack(stack, tmp_path):
    for name in ("docker-compose.yml", "compose.sh", ".env"):
        (tmp_path / name).write_bytes((stack.deploy / name).read_bytes())
    with pytest.raises(DemoError, match=f"was started from {stack.deploy}"):
        ComposeVault(tmp_path)


def test_a_real_site_with_the_projects_name_is_left_alone(stack, monkeypatch):
    """Compose names the one container of a site's service `node` like the stack's first node."""
    project = f"{stack.project}-site"
    labels = {"project": project, "service": "node", "oneoff": "False"}
    options = [f"--label=com.docker.compose.{key}={value}" for key, value in labels.items()]
    docker("create", f"--name={project}-node-1", *options, empty_image())
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", project)
    try:
        with pytest.raises(DemoError, match="has no stack of five nodes: run 'make up'"):
            ComposeVault(stack.deploy)
    finally:
        docker("rm", f"{project}-node-1")


def log_a_traceback(stack, seat):
    script = "echo 'Traceback (most recent call last):' > /proc/1/fd/2"
    docker("exec", stack.container(seat), "sh", "-c", script)


def test_a_new_error_in_a_log_and_a_crash_are_violations_but_a_restart_by_hand_is_not(
    stack, broken
):
    with pytest.raises(RuleBroken), broken.load() as load:  # noqa: PT012 - the block is the fault
        log_a_traceback(stack, 1)
        docker("restart", stack.container(2))
        pid = int(docker("inspect", "--format={{.State.Pid}}", stack.container(3)))
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: effects.liveness(broken, 3) == "dead", "it has ended")
    crash, error = load.report.violations
    assert crash.startswith("I9: node 3 exited by itself with code 137")
    assert error.startswith("the log of node 1 contains 'Traceback")


def test_a_load_passes_with_new_ids_old_errors_and_a_wan_and_spares_other_accounts(stack):
    stack.must("up", WAN="europe")
    with vault(stack) as keeper:
        keeper.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    stack.must("replace", SEAT="4", CONFIRM="yes")
    wait_until(stack.all_ready, "all five are ready", READY_S)
    log_a_traceback(stack, 1)
    with ComposeVault(stack.deploy) as broken:
        assert broken.nodes == [1, 2, 3, 6, 5]
        with broken.load() as load:
            effects.a_partition_separates_its_sides_until_the_next_one(broken)
            broken.heal()
            effects.a_cut_silences_one_link(broken)
            broken.heal()
            effects.a_reset_replaces_the_connections(broken)
            broken.kill(6)
            assert f"{stack.container(4)}" in docker("ps", "--filter=status=exited")
    witness, lock = load.report.skipped_checks
    assert "no witness file" in witness
    assert "the grace of 86400 s" in lock
    kept(stack)


def make_anew(stack, image):
    """The tests from here on replace the stack with that of the manual's chapter."""
    stack.close()
    stack.image = stack.environment["PREBUILT"] = image
    stack.check_out()
    (stack.deploy / "docker-compose.override.yml").unlink()
    stack.must("up", MONITORING="no", **ALL_CHECKS)


def test_a_load_runs_all_checks_follows_maintenance_and_deletes_only_its_accounts(stack):
    make_anew(stack, stack.image)
    with vault(stack) as keeper:
        keeper.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    with ComposeVault(stack.deploy) as broken, ThreadPoolExecutor() as pool:
        with broken.load() as load:
            began = time.monotonic()
            for command, words, variables in MAINTENANCE:
                print(f"{time.monotonic() - began:.0f} s: make", command, *words)  # noqa: T201
                stack.must(command, *words, **variables)
            print(f"{time.monotonic() - began:.0f} s: make roll")  # noqa: T201
            before = processes(stack)
            roll = pool.submit(stack.must, "roll")  # It outlasts the block.
            wait_until(lambda: roll.done() or not stack.all_ready(), "the roll begins", READY_S)
        roll.result()
        print(load.report)  # noqa: T201 - the outages, for a run with -s on an idle machine
        assert {*before.splitlines()}.isdisjoint(processes(stack).splitlines())
        assert [broken.seat(node) for node in broken.nodes] == [1, 2, 3, 4, 5]
        assert broken.seat(6) == 4
    assert load.report.skipped_checks == ()
    assert load.report.text.splitlines()[0].endswith(": no rule was broken")
    assert load.report.results["locked"] > 0
    seed = re.search(r"seed (\d+)", load.report.text)[1]
    for name in ("phone-0", "phone-5", "probed-0", "newcomer-0"):
        with vault(stack, account=f"load-{seed}-{name}") as deleted:
            assert deleted.status().state == "none"
    kept(stack)


@pytest.mark.search
@pytest.mark.parametrize(
    ("bug", "test", "rule"),
    [
        (LEADER_FORGETS, TEST_OF_THE_LEADER, r"\bI[1-8]\b"),
        (SHARE_BEFORE_CHARGE, TEST_OF_THE_SHARES, r"\bI1\b[^\n]*seat \d gave shares for"),
    ],
    ids=["leader", "shares"],
)
def test_a_known_bug_in_the_image_fails_the_test_and_its_rule_is_named(
    stack, tmp_path, bug, test, rule
):
    honest, name = stack.image, f"{stack.project}-bug"
    place = docker("run", "--rm", "--entrypoint=python", honest, "-c", WHERE_IS_CLUSTER)
    docker("create", f"--name={name}", honest)
    try:
        docker("cp", f"{patched_cluster(tmp_path, bug)}/.", f"{name}:{place.strip()}")
        docker("commit", name, f"{honest}-bug")
    finally:
        docker("rm", "--volumes", name)
    try:
        make_anew(stack, f"{honest}-bug")
    finally:
        stack.image = honest
    with users_pytest(stack, tmp_path, test) as run:
        said = run.communicate()[0]
    print(said)  # noqa: T201 - shown if the test fails
    assert "RuleBroken" in said
    assert re.search(f"Violations of the rules.*{rule}", said, re.DOTALL)
    assert "Accounts left in the vault" in said
    assert "Faults of the Compose stack" in said
