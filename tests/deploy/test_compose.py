"""Five data centers with docker-compose, as in docs/operate/containers.md.

The tests share one stack and run in the order of its life: created and used with plain Compose,
taken over by `make`, given a new node and authority, lost and restored thrice, stopped, destroyed.
Each leaves it healthy for the next. `make test-all` runs only those that leave the stack of the
first `up` in place. test_compose_release.py and test_compose_upgrade.py have the upgrades.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import fcntl
import json
import re
import shutil
import socket
import subprocess
from pathlib import Path

import pytest
from cryptography import x509

from stackctl.stack import lock_file
from stackctl.volumes import CEREMONY, MOUNTS
from tests.support import forked
from tests.support.deploy.compose_stack import (
    KEEPER,
    KEEPERS_KEY,
    KEEPERS_PASSWORD,
    READY_S,
    ROOT,
    SEATS,
    Stack,
    assert_signing_keys,
    docker,
    kept,
    own_stack,
    processes,
    said,
    vault,
)
from tests.support.deploy.customers import crowd
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(3600)

SCRIPTS = "/usr/local/lib/quorumvault"


@pytest.fixture(scope="module")
def created_stack(tmp_path_factory: pytest.TempPathFactory):
    """The stack after its first `docker compose up`; it is removed at the end."""
    with own_stack(tmp_path_factory.mktemp("compose")) as stack:
        stack.build_image()
        stack.compose("up", "-d")
        stack.compose("run", "--rm", "-T", "export", "connection")
        wait_until(stack.all_ready, "all five are ready", READY_S)
        with vault(stack) as everywhere:
            everywhere.register(KEEPERS_PASSWORD, KEEPERS_KEY)
        yield stack


@pytest.fixture
def stack(created_stack: Stack):
    """All five are ready when a test begins."""
    wait_until(created_stack.all_ready, "all five are ready", READY_S)
    return created_stack


def test_a_key_comes_back_through_the_service_cli_with_two_nodes_dead(stack):
    def record(command: str) -> str:
        options = ("--account=alice", "--password-file=-", "--output=json")
        said = stack.compose(
            "run", "--rm", "-T", "cli", "record", command, *options, typed=password
        )
        return re.search(r'"backup_key": *"(.*?)"', said)[1]

    password = "a horse is not a staple battery"
    key = record("register")
    stack.compose("kill", "node-4", "node-5")
    assert record("recover") == key
    stack.compose("start")


@pytest.mark.gate
def test_down_keeps_the_keys_and_a_lost_ceremony_is_never_made_again(stack):
    ceremony = f"{stack.project}_ceremony"
    holders = docker("ps", "--filter", f"volume={ceremony}", "--format", "{{.Names}}").split()
    assert set(stack.containers) <= set(holders), "`docker volume prune` spares a mounted volume"
    looked = said("docker", "exec", stack.container(1), "ls", "/root/ceremony")
    assert "Permission denied" in looked.stderr
    stack.compose("run", "--rm", "-T", "export", "ceremony")
    (copy,) = (stack.deploy / "exported").glob("*.tar")
    stack.compose("down")
    docker("volume", "rm", ceremony)

    assert f"the volume {ceremony} is gone" in stack.up_refused()
    assert f"the volume {ceremony} is gone" in stack.refused("up")
    mount = f"--volume={ceremony}:{CEREMONY}"
    assert docker("run", "--rm", mount, "--entrypoint=ls", stack.image, "-A", CEREMONY) == ""
    stack.compose("run", "--rm", "-T", "export", "ceremony", succeeds=False)
    assert list((stack.deploy / "exported").glob("*.tar")) == [copy]

    stack.compose("run", "--rm", "-T", "export", "put-back", copy.name)
    stack.compose("up", "-d")
    kept(stack)


@pytest.mark.gate
def test_neither_a_second_up_nor_make_up_restarts_a_node(stack):
    cluster, before = stack.connection["cluster_id"], processes(stack)
    assert "Five nodes are ready" in stack.must("up")
    stack.compose("up", "-d")
    assert (stack.connection["cluster_id"], processes(stack)) == (cluster, before)
    assert docker("inspect", "--format={{.Id}}", stack.container(1)) in stack.compose("ps", "-q")


@pytest.mark.gate
def test_status_writes_nothing(stack):
    def files() -> dict[Path, int]:
        return {each: each.stat().st_mtime_ns for each in stack.deploy.parents[1].rglob("*.*[nmv]")}

    stack.must("up")  # which makes the folder
    stack.connection_file.rename(aside := stack.run_dir / "aside.json")
    before = files()
    shown = stack.script("status").stdout
    assert files() == before
    aside.rename(stack.run_dir / "connection.json")
    assert "more nodes may fail" in shown


@pytest.mark.gate
def test_status_names_a_service_whose_container_was_removed(stack):
    assert "is missing" not in stack.script("status").stdout
    stack.compose("rm", "--stop", "--force", "renew", "probe")
    shown = stack.script("status").stdout
    env_file = stack.deploy / ".env"
    variables = env_file.read_text()
    env_file.write_text(variables + "QUORUMVAULT_RENEW_REPLICAS=0\n")
    turned_off = stack.script("status").stdout
    env_file.write_text(variables)
    stack.must("up")
    assert "renew is missing" not in turned_off
    for service in ("renew", "probe"):
        assert f"The container {stack.project}-{service} is missing: run 'make up'" in shown
    assert "is missing" not in stack.script("status").stdout


def services_certificate(stack) -> x509.Certificate:
    path = "/var/lib/quorumvault-operator/operator/cert.pem"
    return x509.load_pem_x509_certificate(
        docker("exec", f"{stack.project}-backup", "cat", path).encode()
    )


@pytest.mark.gate
def test_colleagues_get_their_access_and_lose_it(stack):
    def code(name: str, *words: str) -> int:
        connection = folder.with_name(name) / "connection.json"
        return forked.run([*words, f"--connection={connection}"]).returncode

    history = ("audit", "show", f"--account={'ab' * 16}")
    assert "has the role viewer" in stack.must("grant", OPERATOR="on-call")
    told = stack.must("grant", OPERATOR="ada", ROLE="support")
    folder = Path(re.search("Give ada the folder (.*), with", told)[1])
    assert "has the role support" in stack.must("grant", OPERATOR="ada")
    files = {each.name for each in folder.iterdir()}
    assert files == {"ca.pem", "cert.pem", "key.pem", "connection.json"}
    assert [code("on-call", "events"), code("ada", *history)] == [0, 0]
    assert code("on-call", *history) == 6
    stack.must("withdraw", OPERATOR="ada")
    assert [code("on-call", "events"), code("ada", *history)] == [0, 6]
    assert "OPERATOR is '..'" in stack.refused("withdraw", OPERATOR="..")


@pytest.mark.gate
def test_the_stacks_own_operators_go_on_working_after_a_withdrawal(stack):
    before = services_certificate(stack)
    for name in ("services", "operator"):
        stack.must("withdraw", OPERATOR=name)
    assert "operator-services" in stack.must("renew")
    stack.must("withdraw")
    after = services_certificate(stack)
    assert before != after
    assert before.subject.rfc4514_string() == after.subject.rfc4514_string() == "CN=services"
    own = "--connection=/var/lib/quorumvault-operator/operator/connection.json"
    backup = ("exec", f"{stack.project}-backup", "quorumvault")
    docker(*backup, "cluster", "backup", "/var/lib/quorumvault-backups", own)
    assert said("docker", *backup, "node", "drain", "1", own).returncode == 6


@pytest.mark.parametrize("listener", [8443, 7443], ids=["clients", "peers"])
def test_the_key_exchange_is_hybrid(stack, listener):
    etc = "/var/lib/quorumvault/etc"
    shown = said(
        "docker", "exec", stack.container(1), "openssl", "s_client", "-brief",
        "-connect", f"{stack.net}.0.12:{listener}",
        "-cert", f"{etc}/cert.pem", "-key", f"{etc}/key.pem",
    )  # fmt: skip
    assert "X25519MLKEM768" in shown.stderr


@pytest.mark.gate
def test_the_connection_file_leads_to_five_healthy_nodes(stack):
    connection = stack.connection
    assert [each["url"] for each in connection["endpoints"]] == [stack.url(s) for s in SEATS]
    assert {each["dc"] for each in connection["endpoints"]} == {
        "frankfurt", "amsterdam", "paris", "dublin", "stockholm",
    }  # fmt: skip
    for entry in (connection["ca_file"], connection["tenant"]["private_key_file"]):
        assert Path(entry).exists()
    assert len(connection["signing_keys"]) == 5
    assert re.fullmatch(r"http://127\.0\.0\.1:[1-5]9093", connection["admin"]["alertmanager_url"])
    assert stack.run_dir.stat().st_mode & 0o777 == 0o700
    assert connection["nodes"][1]["restart"] == ["docker", "restart", "-t", "0", stack.container(2)]
    wait_until(
        lambda: "healthy: 2 more nodes may fail" in stack.script("status").stdout,
        "the status is healthy",
        READY_S,
    )


@pytest.mark.gate
def test_the_image_has_the_licence_notices(stack):
    find = ("--entrypoint=find", stack.image, "/opt/quorumvault", "/usr/share/doc", "-type", "f")
    files = docker("run", "--rm", "--network=none", *find)
    for name in ("licenses/THIRD-PARTY-NOTICES.txt", "licenses/LICENSE", "softhsm2/copyright"):
        assert name in files


def test_nodes_run_without_privileges_on_a_read_only_root(stack):
    for name in stack.containers:
        seen = json.loads(docker("inspect", name))[0]
        host = seen["HostConfig"]
        assert host["ReadonlyRootfs"] is True
        assert host["CapDrop"] == ["ALL"]
        assert not host["CapAdd"]
        assert host["Privileged"] is False
        assert "no-new-privileges" in host["SecurityOpt"]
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


@pytest.mark.gate
def test_docker_shows_no_secret(stack):
    pins = ("cat", "/run/secrets/pin", "/run/secrets/so-pin")
    secrets = [pin for name in stack.containers for pin in docker("exec", name, *pins).split()]
    assert len(secrets) == 10
    for path in ("tenant/private.pem", "operator/key.pem"):
        body = (stack.run_dir / path).read_text().splitlines()
        secrets.append(body[1])
    ids = docker(
        "ps", "--all", "--quiet", "--filter", f"label=com.docker.compose.project={stack.project}"
    ).split()
    assert len(ids) == 9
    words = docker(
        "run", "--rm", "--network", "none", "--volume", f"{stack.project}_ceremony:/ceremony:ro",
        "--entrypoint", "sh", stack.image, "-c", "cat /ceremony/words/*",
    )  # fmt: skip
    secrets += [" ".join(line.split()[4:10]) for line in words.splitlines() if line.strip()]
    assert len(secrets) == 12 + 25
    shown = docker("inspect", *ids) + docker("history", "--no-trunc", stack.image)
    shown += (stack.run_dir / "up.log").read_text()
    for each in ids:
        done = said("docker", "logs", each)
        shown += done.stdout + done.stderr
    for name in stack.containers:  # nobody reads a node's environment; its parent has the same
        looked = said("docker", "exec", name, "sh", "-c", "cat /proc/*/environ /proc/*/cmdline")
        assert "/environ: Permission denied" in looked.stderr
        shown += looked.stdout
    assert stack.project in shown
    assert [secret for secret in secrets if secret in shown] == []


@pytest.mark.gate
def test_a_second_command_waits_for_the_first(stack):
    with lock_file(stack.project).open() as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        second = subprocess.Popen(
            [stack.deploy / "compose.sh", "up", "--check"],
            env=stack.environment,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert "is at work: waiting for it" in second.stderr.readline()
        assert second.poll() is None
    assert second.communicate(timeout=READY_S) == (None, "")
    assert second.returncode == 0


@pytest.mark.parametrize("command", ["up", "roll", "stop", "down", "status", "restore"])
@pytest.mark.gate
def test_another_clone_leaves_this_stack_alone(stack, command):
    before = processes(stack)
    told = stack.refused(ROOT / "deploy/compose.sh", command, CONFIRM="yes")
    assert f"was brought up from {stack.deploy}: work there" in told
    assert processes(stack) == before


@pytest.mark.gate
def test_other_networks_or_ports_are_refused_before_a_node_stops(stack):
    before = processes(stack)
    assert f"the vault has {stack.net}" in stack.refused("up", QUORUMVAULT_NET="172.31")
    assert "'make stop' first" in stack.refused("roll", QUORUMVAULT_PORTS="3")
    assert processes(stack) == before


@pytest.mark.parametrize(
    ("command", "right", "wrong", "named"),
    [("up", "drain_s", "drian_s", "drian_s"), ("roll", ":8443", ":8444", "listen.client")],
)
@pytest.mark.gate
def test_a_wrong_configuration_reaches_no_node(stack, command, right, wrong, named):
    before, config = processes(stack), stack.deploy / "config/node.toml"
    good = config.read_text()
    config.write_text(good.replace(right, wrong))
    try:
        assert named in stack.refused(command)
        copy = docker("exec", stack.container(1), "cat", "/etc/quorumvault/node.toml")
        assert copy == f"node_id = 1\n{good}"
    finally:
        config.write_text(good)
    assert processes(stack) == before


@pytest.mark.gate
def test_a_lost_node_is_replaced_despite_an_interruption(stack):
    """The later tests then run on a vault whose ids differ from its seats."""
    stack.must("up")  # the tests before this one may not have run
    docker("kill", stack.container(4))
    assert "node-4 is not running" in stack.refused("roll", SEATS="1")
    stack.kill_at("new token and disk", "replace", SEAT="4", CONFIRM="yes")
    assert "'make replace SEAT=4' finishes it" in stack.refused("roll")
    assert "Node 6 has replaced node 4" in stack.must("replace", SEAT="4")
    endpoints = {each["node"]: each["url"] for each in stack.connection["endpoints"]}
    assert endpoints[6] == stack.url(4)
    before = processes(stack)
    stack.compose("up", "-d")
    assert processes(stack) == before
    kept(stack)
    assert_signing_keys(stack)


def forget_signing_keys(stack: Stack, volume: str, path: str) -> None:
    """Make a connection file in a volume look as it did before `make signing-keys`."""
    script = (
        "import json, pathlib, sys; file = pathlib.Path(sys.argv[1]); "
        "fields = json.loads(file.read_text()); del fields['signing_keys']; "
        "file.write_text(json.dumps(fields))"
    )
    docker(
        "run", "--rm", "--network=none", f"--volume={stack.project}_{volume}:/volume",
        "--entrypoint=python3", stack.image, "-c", script, f"/volume/{path}",
    )  # fmt: skip


@pytest.mark.gate
def test_an_older_ceremony_takes_the_signing_keys_from_nobody(stack):
    assert "make signing-keys" not in stack.must("up")
    keys = stack.connection["signing_keys"]
    forget_signing_keys(stack, "ceremony", "cluster/operator/connection.json")
    assert "make signing-keys" not in stack.must("up")
    assert stack.connection.get("signing_keys") == keys
    assert_signing_keys(stack)


@pytest.mark.gate
def test_signing_keys_that_no_volume_has_are_asked_for_and_read_from_the_seats(stack):
    keys = stack.connection["signing_keys"]
    forget_signing_keys(stack, "ceremony", "cluster/operator/connection.json")
    forget_signing_keys(stack, "probe", "connection.json")
    assert "run 'make signing-keys'" in stack.must("up")
    assert "run 'make signing-keys'" in stack.compose("run", "--rm", "-T", "export", "connection")
    stack.must("signing-keys")
    assert stack.connection["signing_keys"] == keys


@pytest.mark.gate
async def test_while_the_authority_is_rotated_no_call_fails(stack, tmp_path):
    def rotate(step: str):
        return asyncio.to_thread(stack.must, "rotate-authority", step)

    await asyncio.to_thread(stack.must, "up")  # the tests before this one may not have run
    old = (stack.run_dir / "ca.pem").read_text()
    await rotate("next")
    async with crowd(stack.connection_file, tmp_path) as customers:
        await rotate("switch")
        await rotate("finish")
        await customers.served()
    assert old not in (stack.run_dir / "ca.pem").read_text()
    services = await asyncio.to_thread(services_certificate, stack)
    assert services.subject.rfc4514_string() == "CN=services"
    new = x509.load_pem_x509_certificate((stack.run_dir / "ca.pem").read_bytes())
    services.verify_directly_issued_by(new)
    await asyncio.to_thread(kept, stack)


def test_the_service_has_made_a_backup(stack):
    listing = (
        "exec",
        f"{stack.project}-backup",
        f"{SCRIPTS}/operate.sh",
        "backups",
        "--max-age",
        "1",
    )
    wait_until(lambda: said("docker", *listing).returncode == 0, "a backup is listed", READY_S)


def restored(stack: Stack, account: str) -> None:
    with vault(stack, account=account) as client:
        assert client.status().guesses_remaining == 3
        assert client.recover(KEEPERS_PASSWORD) == KEEPERS_KEY


@pytest.mark.gate
def test_a_vault_without_any_token_or_disk_is_restored_and_never_started_empty(stack):
    stack.must("backup")
    stack.must("down", CONFIRM="yes", KEEP="backups")
    assert sorted(stack.left()["volumes"].split()) == [
        f"{stack.project}_backups",
        f"{stack.project}_ceremony",
    ]
    assert "use 'make restore'" in stack.up_refused()
    assert "dry run" not in stack.must("restore", CONFIRM="yes")
    restored(stack, KEEPER)
    assert len(stack.connection["signing_keys"]) == 5


@pytest.mark.gate
def test_a_second_restore_revives_a_deleted_key_and_shows_the_count_and_its_warnings(stack):
    docker("stop", f"{stack.project}-backup")
    with vault(stack, account="victim") as client:
        client.register(KEEPERS_PASSWORD, KEEPERS_KEY)
        stack.must("backup")
        attack = dt.datetime.now(dt.UTC).isoformat()
        client.delete()
    stack.must("backup", "--ended-only")
    stack.must("stop")
    told = stack.must("restore", "--ended-until", attack, CONFIRM="yes")
    assert re.search(r"Revived keys: +0 locked and 1 deleted", told)
    assert "may have been running" not in told, told
    restored(stack, "victim")
    restored(stack, KEEPER)


@pytest.mark.gate
def test_a_ceremony_from_before_the_restore_replaces_no_key(stack):
    def certificate() -> str:
        return docker("exec", stack.container(1), "cat", "/var/lib/quorumvault/etc/cert.pem")

    before = certificate()
    forget_restore = f"""sed -i 's/"epoch": *[0-9]*/"epoch": 0/' {CEREMONY}/cluster/cluster.json"""
    mounts = [
        f"--volume={stack.project}_{name}:{at}" for name, at in MOUNTS.items() if name != "ceremony"
    ]
    done = said(
        "docker", "run", "--rm", "--network=none", f"--env=PROJECT={stack.project}",
        "--entrypoint=sh",
        f"--volume={stack.project}_ceremony:/newest:ro", *mounts, stack.image, "-c",
        f"cp -R /newest/. {CEREMONY} && {forget_restore} && "
        f"{SCRIPTS}/operate.sh hand-out-certificates",
    )  # fmt: skip
    assert "is from before the vault's last restore" in done.stderr
    assert (done.returncode, certificate()) == (8, before)


@pytest.mark.gate
def test_a_lost_majority_is_restored_from_the_survivors_despite_an_interruption(stack):
    docker("stop", f"{stack.project}-backup")
    with vault(stack, account="latecomer") as client:
        client.register(KEEPERS_PASSWORD, KEEPERS_KEY)
    with vault(stack, 5, account="latecomer") as client:
        client.status()  # node 5 has applied the registration when it answers
    docker("rm", "--force", *stack.containers[:3])
    for name in stack.containers[3:]:
        wait_until(lambda each=name: unhealthy(each), f"{name} names a failed check", READY_S)
    stack.kill_at("replacing the old", "restore", CONFIRM="yes")
    other = stack.refused("restore", "--with-moved", CONFIRM="yes")
    assert "finish it with a plain 'make restore'" in other
    assert "continuing the interrupted restore" in stack.must("restore", CONFIRM="yes")
    restored(stack, "latecomer")
    restored(stack, KEEPER)


@pytest.mark.gate
def test_the_service_cli_gives_the_address_of_a_stopped_node_back(stack, tmp_path):
    address = f"{stack.net}.0.15"
    taken = tmp_path / "taken.yml"
    taken.write_text(f"services: {{cli: {{networks: {{mesh: {{ipv4_address: {address}}}}}}}}}")
    files = ("-f", "docker-compose.yml", "-f", str(taken))
    stack.compose("stop", "node-5")
    try:
        told = stack.compose(*files, "run", "--rm", "-T", "cli", "--version", succeeds=False)
    finally:
        docker("start", stack.container(5))
    assert "the address of a stopped node" in told
    wait_until(stack.all_ready, "all five are ready", READY_S)


def unhealthy(container: str) -> bool:
    health = said("docker", "exec", container, f"{SCRIPTS}/healthy.sh")
    return health.returncode == 1 and health.stdout.startswith("[-] ")


@pytest.mark.gate
def test_stop_drains_the_nodes_and_start_brings_the_keys_back(stack):
    told = stack.must("stop")
    assert "ended with" not in told
    for name in stack.containers:
        state = json.loads(docker("inspect", name))[0]["State"]
        assert (state["Status"], state["ExitCode"], state["OOMKilled"]) == ("exited", 0, False)
    refused_with_a_taken_port(stack)
    stack.compose("start")
    kept(stack)


@pytest.mark.gate
def test_up_in_a_new_clone_brings_a_stopped_vault_back(stack):
    cluster = stack.connection["cluster_id"]
    stack.must("stop")
    shutil.rmtree(stack.deploy.parent)
    stack.deploy = stack.deploy.parent.with_name("new clone") / "deploy"
    stack.check_out()
    stack.must("up")
    assert stack.connection["cluster_id"] == cluster
    kept(stack)


def refused_with_a_taken_port(stack: Stack) -> None:
    with socket.create_server(("127.0.0.1", int(f"{stack.ports}3443"))):
        done = stack.script("up")
    assert done.returncode == 1
    assert f"port {stack.ports}3443 on 127.0.0.1 is taken" in done.stderr
    assert f"ss -atnp sport = :{stack.ports}3443" in done.stderr


@pytest.mark.gate
def test_networks_in_use_are_refused(stack):
    """Another project on the same networks finds them taken, says so, and leaves nothing.

    It uses the ports of the stopped stack, because all others may belong to another test run.
    """
    other = {"QUORUMVAULT_PROJECT": f"{stack.project}-2", "QUORUMVAULT_PORTS": stack.ports}
    stack.must("stop")
    try:
        done = stack.script(
            "up", QUORUMVAULT_NET=stack.net, QUORUMVAULT_IMAGE=stack.image, MONITORING="no", **other
        )
    finally:
        stack.must("down", CONFIRM="yes", **other)
        stack.compose("start")
    assert done.returncode == 1
    assert (
        f"the networks {stack.net}.0.0/24 to {stack.net}.6.0/24 are in use on this machine"
        in done.stderr
    )


@pytest.mark.gate
def test_down_does_not_remove_a_folder_that_up_did_not_make(stack, tmp_path):
    somebodys = tmp_path / "somebodys"
    (somebodys / "photos").mkdir(parents=True)
    other = {"QUORUMVAULT_PROJECT": f"{stack.project}-3", "QUORUMVAULT_RUN": str(somebodys)}
    done = stack.script("down", CONFIRM="yes", **other)
    assert done.returncode == 1
    assert f"QUORUMVAULT_RUN is '{somebodys}'" in done.stderr
    assert "nothing was removed" in done.stderr
    assert (somebodys / "photos").exists()


@pytest.mark.gate
def test_down_needs_a_confirmation_and_removes_everything(stack):
    before, folder = processes(stack), stack.run_dir.resolve()
    told = stack.refused("down", CONFIRM="")
    assert all(words in told for words in ("DESTROYS", "BACKUPS", "nothing was done"))
    assert processes(stack) == before
    stack.must("down", CONFIRM="yes")
    assert stack.left() == {"containers": "", "volumes": "", "networks": ""}
    assert not folder.exists()
    assert (stack.deploy / ".env").read_text() == f"COMPOSE_PROJECT_NAME={stack.project}\n"
    assert not stack.run_dir.is_symlink()
    assert "nothing is there" in stack.must("down")
    assert "nothing is up" in stack.must("stop")
    assert stack.script("status").returncode == 1
