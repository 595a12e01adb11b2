"""Five data centers with docker-compose, as in deploy/README.md.

The tests share one stack and run in the order of its life: created by the last release, upgraded
under load, inspected, given a new node and authority, lost and restored twice, stopped, destroyed.
Each leaves it healthy for the next.

QUORUMVAULT_ROLL_BACK="1 2 3 4 5" rolls back all nodes, not one.
"""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from compose_stack import (
    IMAGE,
    NET,
    PORTS,
    PROJECT,
    READY_S,
    RELEASED,
    RELEASED_IMAGE,
    ROOT,
    SEATS,
    Stack,
    docker,
    has_release,
    need_docker,
    said,
)
from customers import crowd
from harness import wait_until

from chaos.docker.stack import PORTS as CHAOS_PORTS
from quorumvault import Vault
from quorumvault.connection import load
from stackctl.stack import lock_file

pytestmark = pytest.mark.timeout(1500)

ROLL_BACK = os.environ.get("QUORUMVAULT_ROLL_BACK", "1")
SCRIPTS = "/usr/local/lib/quorumvault"
KEEPER = f"keeper-{os.urandom(4).hex()}"
KEEPERS_PASSWORD, KEEPERS_KEY = b"kept through all of it", os.urandom(32)


@pytest.fixture(scope="module")
def life(tmp_path_factory: pytest.TempPathFactory):
    """The stack after its first `make up`; it is removed at the end."""
    need_docker()
    stack = Stack(tmp_path_factory.mktemp("compose"))
    stack.close()
    try:
        stack.must(ROOT / "deploy/image/build.sh", IMAGE)
        if has_release():
            stack.up_as_released()
        else:
            stack.must("up", **stack.settings)
        with vault(stack) as everywhere:
            everywhere.register(KEEPERS_PASSWORD, KEEPERS_KEY)
        yield stack
    finally:
        stack.close()


@pytest.fixture
def stack(life: Stack):
    """All five are ready when a test begins."""
    wait_until(life.all_ready, "all five are ready", READY_S)
    return life


def vault(stack: Stack, *seats: int, account: str = KEEPER) -> Vault:
    """A client that knows the nodes of these seats, or all."""
    reach = load(stack.connection_file)
    return Vault(
        [each for each in reach.endpoints if not seats or each.seat in seats],
        ca_file=reach.ca_file,
        token=lambda: reach.token(account),
        state_file=None,
        cluster_id=reach.cluster_id,
        timeout_s=60,
        hazmat_identity_ksf=True,
    )


def kept(stack: Stack) -> None:
    """The keeper's key comes back through every node, and no guess was spent on it."""
    for seat in SEATS:
        with vault(stack, seat) as one:
            assert one.status().guesses_remaining == one.status().limit
            assert one.recover(KEEPERS_PASSWORD) == KEEPERS_KEY


def on_the_release(stack: Stack) -> list[str]:
    images = docker("inspect", "--format", "{{.Config.Image}}", *stack.containers).split()
    return [str(seat) for seat in SEATS if images[seat - 1] == RELEASED_IMAGE]


def processes(stack: Stack) -> str:
    """Differs after any stop or restart. Readiness would also differ while leadership moves."""
    state = "{{.Id}} {{.State.Status}} {{.State.StartedAt}}"
    return docker("inspect", "--format", state, *stack.containers)


def upgrade(stack: Stack) -> None:
    (stack.run_dir / "secrets/pin-2").unlink()
    assert "recovered pin-2" in stack.must("roll", SEATS=ROLL_BACK)
    assert set(on_the_release(stack)).isdisjoint(ROLL_BACK.split())
    stack.must("roll", SEATS=ROLL_BACK, IMAGE=RELEASED_IMAGE)
    assert len(on_the_release(stack)) == 5
    assert "nothing was changed" in stack.refused("finalize", "--dry-run", code=4)
    assert "still at level 1. 'make finalize'" in stack.must("roll")
    assert on_the_release(stack) == []
    assert "The vault is at level 4" in stack.must("finalize")
    before = processes(stack)
    assert "knows only level 1" in stack.refused("roll", IMAGE=RELEASED_IMAGE)
    assert processes(stack) == before


@pytest.mark.skipif(not has_release(), reason=f"no commit {RELEASED}: git fetch --unshallow")
async def test_during_an_upgrade_no_call_fails_and_no_guess_counts_twice(stack, tmp_path):
    async with crowd(stack.connection_file, tmp_path) as customers:
        await asyncio.to_thread(upgrade, stack)
        await customers.served()
    print(f"calls: {sum(each.calls for each in customers.customers)}")  # noqa: T201 - the evidence
    await asyncio.to_thread(kept, stack)


def test_up_again_restarts_no_node(stack):
    cluster, before = stack.connection["cluster_id"], processes(stack)
    assert "Five nodes are ready" in stack.must("up")
    assert (stack.connection["cluster_id"], processes(stack)) == (cluster, before)


def test_the_connection_file_leads_to_five_healthy_nodes(stack):
    connection = stack.connection
    assert [each["url"] for each in connection["endpoints"]] == [stack.url(s) for s in SEATS]
    assert {each["dc"] for each in connection["endpoints"]} == {
        "frankfurt", "amsterdam", "paris", "dublin", "stockholm",
    }  # fmt: skip
    for entry in (connection["ca_file"], connection["tenant"]["private_key_file"]):
        assert Path(entry).exists()
    assert stack.run_dir.stat().st_mode & 0o777 == 0o700
    assert connection["nodes"][1]["restart"] == ["docker", "restart", "-t", "0", stack.container(2)]
    wait_until(
        lambda: "healthy: 2 more nodes may fail" in stack.script("status").stdout,
        "the status is healthy",
        READY_S,
    )


def test_nodes_run_without_privileges_on_a_read_only_root(stack):
    for name in stack.containers:
        seen = json.loads(docker("inspect", name))[0]
        host = seen["HostConfig"]
        assert host["ReadonlyRootfs"] is True
        assert host["CapDrop"] == ["ALL"]
        assert not host["CapAdd"]
        assert host["Privileged"] is False
        assert "no-new-privileges:true" in host["SecurityOpt"]
        assert seen["Config"]["User"] == "vault"
        assert seen["Path"] == "tini"
        ports = {each["HostIp"] for bound in host["PortBindings"].values() for each in bound}
        assert ports == {"127.0.0.1"}
    name = stack.container(1)
    assert docker("exec", name, "id", "-u").strip() == "10001"
    # Only tini and the node: other processes, such as health checks, may end while they are read.
    tini = docker("inspect", "--format", "{{.State.Pid}}", name).strip()
    rows = [line.split() for line in docker("top", name, "-o", "pid,ppid,args").splitlines()]
    pids = [tini, *(row[0] for row in rows if row[1] == tini and "run" in row)]
    status = "".join(Path(f"/proc/{pid}/status").read_text() for pid in pids).splitlines()
    rights = [line for line in status if line.startswith(("CapEff", "CapPrm", "CapBnd"))]
    assert len(rights) == 2 * 3
    assert {line.split()[1] for line in rights} == {"0" * 16}
    written = docker("exec", name, "sh", "-c", "touch /opt/here 2>&1; true", check=False)
    assert "Read-only file system" in written
    wait_until(
        lambda: all("(healthy)" in docker("ps", "--filter", f"name={n}") for n in stack.containers),
        "Docker calls all five healthy",
        READY_S,
    )


def test_docker_shows_no_secret(stack):
    secrets = [path.read_text() for path in (stack.run_dir / "secrets").iterdir()]
    assert len(secrets) == 10
    for path in ("tenant/private.pem", "operator/key.pem"):
        body = (stack.run_dir / path).read_text().splitlines()
        secrets.append(body[1])
    ids = docker(
        "ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={PROJECT}"
    ).split()
    assert len(ids) == 13
    words = docker(
        "run", "--rm", "--network", "none", "--volume", f"{PROJECT}_ceremony:/ceremony:ro",
        "--entrypoint", "sh", IMAGE, "-c", "cat /ceremony/words/*",
    )  # fmt: skip
    secrets += [" ".join(line.split()[4:10]) for line in words.splitlines() if line.strip()]
    assert len(secrets) == 12 + 25
    shown = docker("inspect", *ids) + docker("history", "--no-trunc", IMAGE)
    shown += (stack.run_dir / "up.log").read_text()
    for each in ids:
        done = said("docker", "logs", each)
        shown += done.stdout + done.stderr
    for name in stack.containers:  # nobody reads a node's environment; its parent has the same
        looked = said("docker", "exec", name, "sh", "-c", "cat /proc/*/environ /proc/*/cmdline")
        assert "/environ: Permission denied" in looked.stderr
        shown += looked.stdout
    assert PROJECT in shown
    assert [secret for secret in secrets if secret in shown] == []


def test_a_second_command_waits_for_the_first(stack):
    """Two first `make up` at once would draw two PINs for one token."""
    with lock_file(PROJECT).open() as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        second = subprocess.Popen(
            [stack.deploy / "up.sh", "--check"],
            env=stack.environment,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert "is at work: waiting for it" in second.stderr.readline()
        assert second.poll() is None
    assert second.communicate(timeout=READY_S) == (None, "")
    assert second.returncode == 0


@pytest.mark.parametrize("command", ["up", "roll", "stop", "down", "status", "restore"])
def test_another_clone_leaves_this_stack_alone(stack, command):
    before = processes(stack)
    told = stack.refused(ROOT / "deploy/compose.sh", command, CONFIRM="yes")
    assert f"was brought up from {stack.deploy}: work there" in told
    assert processes(stack) == before


def test_other_networks_or_ports_are_refused_before_a_node_stops(stack):
    before = processes(stack)
    assert f"the vault has {NET}" in stack.refused("up", QUORUMVAULT_NET="172.31")
    assert "'make stop' first" in stack.refused("roll", QUORUMVAULT_PORTS="3")
    assert processes(stack) == before


@pytest.mark.parametrize(
    ("command", "right", "wrong", "named"),
    [("up", "drain_s", "drian_s", "drian_s"), ("roll", ":8443", ":8444", "listen.client")],
)
def test_a_wrong_configuration_reaches_no_node(stack, command, right, wrong, named):
    before, config = processes(stack), stack.deploy / "config/node.toml"
    good = config.read_text()
    config.write_text(good.replace(right, wrong))
    try:
        assert named in stack.refused(command)
        assert docker("exec", stack.container(1), "cat", "/etc/quorumvault/node.toml") == good
    finally:
        config.write_text(good)
    assert processes(stack) == before


def test_a_lost_node_is_replaced_despite_an_interruption(stack):
    """The later tests then run on a vault whose ids differ from its seats."""
    docker("kill", stack.container(4))
    assert "node-4 is not running" in stack.refused("roll", SEATS="1")
    stack.kill_at("new token and disk", "replace", SEAT="4", CONFIRM="yes")
    assert "'make replace SEAT=4' finishes it" in stack.refused("roll")
    assert "Node 6 has replaced node 4" in stack.must("replace", SEAT="4")
    endpoints = {each["node"]: each["url"] for each in stack.connection["endpoints"]}
    assert endpoints[6] == stack.url(4)
    kept(stack)


async def test_while_the_authority_is_rotated_no_call_fails(stack, tmp_path):
    def rotate(step: str):
        return asyncio.to_thread(stack.must, "rotate-authority", step)

    old = (stack.run_dir / "ca.pem").read_text()
    await rotate("next")
    async with crowd(stack.connection_file, tmp_path) as customers:
        await rotate("switch")
        await rotate("finish")
        await customers.served()
    assert old not in (stack.run_dir / "ca.pem").read_text()
    await asyncio.to_thread(kept, stack)


def test_the_service_has_made_a_backup(stack):
    listing = ("exec", f"{PROJECT}-backup", f"{SCRIPTS}/operate.sh", "backups", "--max-age", "1")
    wait_until(lambda: said("docker", *listing).returncode == 0, "a backup is listed", READY_S)


def restored(stack: Stack, account: str) -> None:
    with vault(stack, account=account) as client:
        assert client.status().guesses_remaining == 3
        assert client.recover(KEEPERS_PASSWORD) == KEEPERS_KEY


def test_a_vault_without_any_token_or_disk_is_restored_and_never_started_empty(stack):
    stack.must("backup")
    stack.must("down", CONFIRM="yes", KEEP="backups")
    assert sorted(stack.left()["volumes"].split()) == [f"{PROJECT}_backups", f"{PROJECT}_ceremony"]
    assert "use 'make restore'" in stack.refused("up")
    stack.must("restore", CONFIRM="yes")
    restored(stack, KEEPER)


def test_a_lost_majority_is_restored_from_the_survivors_despite_an_interruption(stack):
    docker("stop", f"{PROJECT}-backup")
    with vault(stack, account="latecomer") as client:
        client.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    with vault(stack, 5, account="latecomer") as client:
        client.status()  # node 5 has applied the registration when it answers
    docker("rm", "--force", *stack.containers[:3])
    for name in stack.containers[3:]:
        wait_until(lambda each=name: unhealthy(each), f"{name} names a failed check", READY_S)
    stack.kill_at("replacing the old", "restore", CONFIRM="yes")
    assert "continuing the interrupted restore" in stack.must("restore", CONFIRM="yes")
    restored(stack, "latecomer")
    restored(stack, KEEPER)


def unhealthy(container: str) -> bool:
    health = said("docker", "exec", container, f"{SCRIPTS}/healthy.sh")
    return health.returncode == 1 and health.stdout.startswith("[-] ")


def test_stop_drains_and_up_in_a_new_clone_brings_everything_back(stack):
    cluster = stack.connection["cluster_id"]
    told = stack.must("stop")
    assert "ended with" not in told
    for name in stack.containers:
        state = json.loads(docker("inspect", name))[0]["State"]
        assert (state["Status"], state["ExitCode"], state["OOMKilled"]) == ("exited", 0, False)
    refused_with_a_taken_port(stack)
    refused_without_a_pin(stack)
    shutil.rmtree(stack.deploy.parent)
    stack.deploy = stack.deploy.parent.with_name("new clone") / "deploy"
    stack.check_out()
    stack.must("up")
    assert stack.connection["cluster_id"] == cluster
    kept(stack)


def refused_with_a_taken_port(stack: Stack) -> None:
    with socket.create_server(("127.0.0.1", int(f"{PORTS}3443"))):
        done = stack.script("up")
    assert done.returncode == 1
    assert f"port {PORTS}3443 on 127.0.0.1 is taken" in done.stderr
    assert f"ss -ltnp sport = :{PORTS}3443" in done.stderr


def refused_without_a_pin(stack: Stack) -> None:
    pin = stack.run_dir / "secrets" / "pin-2"
    kept_pin = pin.rename(stack.run_dir / "elsewhere")
    done = stack.script("up")
    kept_pin.rename(pin)
    assert done.returncode == 1
    assert "secrets/pin-2 is gone, but its token is still there" in done.stderr
    assert "put it back" in done.stderr


def test_networks_in_use_are_refused(stack):
    """Another project on the same networks finds them taken, says so, and leaves nothing.

    Its ports are outside those that Linux draws for outgoing connections: nobody has one by chance.
    """
    other = {"QUORUMVAULT_PROJECT": f"{PROJECT}-2", "QUORUMVAULT_PORTS": CHAOS_PORTS}
    try:
        done = stack.script("up", **stack.settings | other)
    finally:
        stack.must("down", CONFIRM="yes", **other)
    assert done.returncode == 1
    assert f"the networks {NET}.0.0/24 to {NET}.5.0/24 are in use on this machine" in done.stderr


def test_down_does_not_remove_a_folder_that_up_did_not_make(stack, tmp_path):
    somebodys = tmp_path / "somebodys"
    (somebodys / "photos").mkdir(parents=True)
    other = {"QUORUMVAULT_PROJECT": f"{PROJECT}-3", "QUORUMVAULT_RUN": str(somebodys)}
    done = stack.script("down", CONFIRM="yes", **other)
    assert done.returncode == 1
    assert f"QUORUMVAULT_RUN is '{somebodys}'" in done.stderr
    assert "nothing was removed" in done.stderr
    assert (somebodys / "photos").exists()


def test_down_needs_a_confirmation_and_removes_everything(stack):
    before, folder = processes(stack), stack.run_dir.resolve()
    told = stack.refused("down", CONFIRM="")
    assert all(words in told for words in ("DESTROYS", "BACKUPS", "nothing was done"))
    assert processes(stack) == before
    stack.must("down", CONFIRM="yes")
    assert stack.left() == {"containers": "", "volumes": "", "networks": ""}
    assert not folder.exists()
    assert not stack.run_dir.is_symlink()
    assert "nothing is there" in stack.must("down")
    assert "nothing is up" in stack.must("stop")
    assert stack.script("status").returncode == 1
