"""`cluster deploy` with the files of docs/operate/install.md: its refusals, plans and order."""

import hashlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec import structs
from typer.testing import CliRunner

from chaos.conformance.wire import problem
from cluster.transport import certificates
from node.monitoring.status_report import CheckReport
from node.monitoring.verdict import Silent
from quorumvault_admin import quorum
from quorumvault_admin.client import AdminClient
from quorumvault_admin.create import issue_for_node
from quorumvault_admin.deploy import inventory, plan, ssh
from quorumvault_admin.deploy.rollout import Rollout
from quorumvault_admin.errors import (
    ConflictError,
    DegradedError,
    InvalidInputError,
    UnreachableError,
)
from quorumvault_admin.site import hand_out, tenant_tables
from quorumvault_admin.site.debian import HOME, PIN_FILE
from quorumvault_cli.program import app
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import private_pem
from tests.support.deploy import restart_cases
from tests.support.docs.pages import blocks
from tests.support.node.five_reports import changed, five
from tests.support.sdk.served_vault import skip_pauses

UNPACK, CONFIGURATION, OF_SITE = blocks("docs/operate/install.md")["The files"]
TENANTS = tenant_tables.first(("my-app", "probe"))
SEATS = range(1, 6)
INVENTORY, NODE = Path("inventory.toml"), Path("config/node.toml")


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    folder = tmp_path_factory.mktemp("prod")
    nodes = [f"--node=dc{seat}@127.0.0.1{seat}" for seat in SEATS]
    done = CliRunner().invoke(app, ["cluster", "create", f"{folder}/vault", "--name=prod", *nodes])
    assert done.exit_code == 0
    (folder / "config").mkdir()
    of_site = OF_SITE.replace("quorumvault.deb", "quorumvault_2_amd64.deb")
    as_unpacked = tenant_tables.replaced(folder / NODE, TENANTS, are_shared=True).decode()
    files = {NODE: as_unpacked + CONFIGURATION, "site.toml": of_site}
    settings = of_site.partition("machines")[0].replace("site/", "").replace("site", "vault")
    settings += 'probe_key = "probe.key"\n'
    machines = "".join(f'{{ seat = {seat}, ssh = "admin@127.0.0.1{seat}" }},\n' for seat in SEATS)
    files[INVENTORY] = f"{settings}machines = [\n{machines}]\n"
    for name, text in files.items():
        (folder / name).write_text(text)
    (folder / "quorumvault_2_amd64.deb").touch()
    for name in ("my-app", "probe"):
        key = Ed25519PrivateKey.generate()
        (folder / f"{name}.key").write_bytes(private_pem(key))
        public = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (folder / f"config/{name}.pem").write_bytes(public)
    return folder


@pytest.fixture(autouse=True)
def _folder(template, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(template, tmp_path / "prod"))


def new_machines():
    addresses = [f"127.0.0.1{seat}" for seat in SEATS]
    return [
        plan.Facts("id", each, each, "amd64", "", "", False, b"", b"", 0, "") for each in addresses
    ]


def planned(facts):
    wanted = inventory.load(INVENTORY)
    return plan.changes(wanted, wanted.machines, facts)


def running_machines(**fields):
    return [
        structs.replace(
            new,
            **{"installed": "2", "running": "2", "enabled": True} | fields,
            cluster=change.files[f"{HOME}/cluster.json"],
            certificate=change.files[f"{HOME}/tls/cert.pem"],
            digests=" ".join(
                f"{name}:{hashlib.sha256(data).hexdigest()}" for name, data in change.files.items()
            ),
        )
        for new, change in zip(new_machines(), planned(new_machines()), strict=True)
    ]


@pytest.mark.parametrize(
    ("file", "old", "new", "message"),
    [
        (INVENTORY, "{ seat", "# ", "it has the seats [];"),
        (INVENTORY, "seat = 5", "seat = 6", "it has the seats [1, 2, 3, 4, 6]"),
        (INVENTORY, "seat = 5", "seat = 4", "it has the seats [1, 2, 3, 4, 4]"),
        (INVENTORY, "5, ssh", "5, shh", "unknown field `shh` - at `$.machines[4]`"),
        (INVENTORY, "admin@127.0.0.15", "root@127.0.0.12", "seats 2 and 5 are both on"),
        (INVENTORY, "admin@127.0.0.15", "-V", "write USER@HOST"),
        (INVENTORY, "_2_", "_3_", "name a file of 'make package'"),
        (INVENTORY, '"config"', '"confg"', "config confg: No such file"),
        (INVENTORY, "probe.key", "my-app.key", "the public key of my-app.key"),
        (NODE, "token_label", "token_lable", "config/node.toml: Object contains unknown field"),
        (NODE, "", "node_id = 1\n", "remove node_id"),
        (NODE, "", 'log.file = "node.log"\n', "set log.file"),
        (NODE, PIN_FILE, "pin", "set hsm.pin_file"),
        (NODE, "my-app.pem", "app.pem", "config/app.pem"),
    ],
)
def test_a_mistake_in_a_file_is_named(file, old, new, message):
    text = file.read_text()
    file.write_text(text.replace(old, new) if old else new + text)
    with pytest.raises((InputError, InvalidInputError), match=re.escape(message)):
        planned(new_machines())


@pytest.mark.parametrize("name", ["pin", "so-pin", "seat-1-custodian-1.words", "tls.pem"])
def test_a_secret_in_the_shared_folder_is_refused(name):
    Path("config", name).write_text(Path("probe.key").read_text() if ".pem" in name else "secret")
    with pytest.raises(InputError, match=f"{name}.*move it away"):
        inventory.load(INVENTORY)


def test_files_from_windows_change_nothing():
    facts = running_machines()
    for file in (INVENTORY, NODE):
        file.write_text(file.read_text(), encoding="utf-16", newline="\r\n")
    assert {str(each) for each in planned(facts)} == {"up to date"}


def test_only_a_new_machine_gets_the_withdrawals_because_a_running_one_may_have_more():
    Path("vault/withdrawn.json").write_text('{"ada": 5}')
    for facts, is_sent in ((new_machines(), True), (running_machines(), False)):
        assert {"withdrawn.json" in str(each) for each in planned(facts)} == {is_sent}


def test_a_machine_gets_only_its_own_secrets():
    secrets = [*Path().rglob("*key*"), *Path().rglob("*.package")]
    for seat, change in zip(SEATS, planned(new_machines()), strict=True):
        sent = {str(each) for each in secrets if each.read_bytes() in change.files.values()}
        assert sent == {f"vault/nodes/{seat}/key.pem", f"vault/seats/seat-{seat}.package"}


@pytest.mark.parametrize(
    ("field", "message"),
    [("addresses", "same machine"), ("resolved", "nat = true"), ("certificate", "another node")],
)
def test_a_wrong_machine_is_refused(field, message):
    facts = running_machines()
    facts[4] = structs.replace(facts[4], **{field: getattr(facts[0], field)})
    with pytest.raises(ConflictError, match=f"seat 5.*{message}"):
        planned(facts)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fields", "steps"),
    [
        ({"running": "", "enabled": False}, "wait for custodians"),
        ({"running": ""}, "start"),
        ({"running": "1"}, "restart"),
        ({"running": "1", "installed": "1"}, "install 2; restart"),
    ],
)
def test_only_the_differences_are_deployed(fields, steps):
    assert {str(each) for each in planned(running_machines(**fields))} == {steps}


@pytest.mark.parametrize(
    ("age", "written", "action"), [(0, 2**40, "reload"), (99, 2**40, "none"), (99, 0, "reload")]
)
def test_a_certificate_is_sent_unless_the_machine_has_a_newer_one(
    monkeypatch, age, written, action
):
    facts = running_machines(certificate_written=written)
    cluster = inventory.load(INVENTORY).cluster
    monkeypatch.setattr(certificates, "CLOCK_SKEW", certificates.CLOCK_SKEW * age)
    authority = certificates.Authority(
        cert_pem=Path("vault/ca.pem").read_bytes(),
        key_pem=Path("vault/offline/ca.key").read_bytes(),
    )
    issued = issue_for_node(authority, cluster, cluster.node(1))
    Path("vault/nodes/1/cert.pem").write_bytes(issued.cert_pem)
    Path("vault/nodes/1/key.pem").write_bytes(issued.key_pem)
    assert planned(facts)[0].action == action


@pytest.mark.slow
def test_an_unreachable_machine_is_named():
    machine = inventory.load(INVENTORY).machines[2]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"ssh://127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(UnreachableError, match=r"seat 3 .*Connection refused"):
            ssh.inspect_all([replace(machine, destination=address, ssh_config=Path("/dev/null"))])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("running", "down", "broken", "order", "message"),
    [
        ("1", [4], None, [4, 1, 2, 3, 5], None),
        ("1", [], 2, [1, 2], "seat 2 .* serves no client"),
        ("1", [3, 4], None, [], "seat 3 .* was not restarted"),
        ("2", [], 2, [], "seat 2 .* serves no client"),
        ("", SEATS, None, [1, 2, 3, 4, 5], None),
        ("", SEATS, 5, [1, 2, 3, 4, 5], "seat 5 .* serves no client"),
    ],
)
def test_a_rollout_activates_the_nodes_in_order_and_stops_at_a_failure(
    monkeypatch, running, down, broken, order, message
):
    activated = []

    def overview(_):
        up = set(SEATS) - set(down) | set(activated)
        lines = [SimpleNamespace(node=n, dc=n, detail="", reachable=n in up) for n in SEATS]
        for line in lines:
            line.ready = line.reachable and len(up) >= 3
            line.state = "ready" if line.ready else "not ready"
        return SimpleNamespace(nodes=lines, failures_tolerated=len(up) - 3), {}

    monkeypatch.setattr(AdminClient, "overview", overview)
    monkeypatch.setattr(ssh, "prepare", lambda _: None)
    monkeypatch.setattr(ssh, "activate", lambda change: activated.append(change.machine.entry.id))
    monkeypatch.setattr(Rollout, "_probe", lambda _, node: "refused" if node == broken else "")
    changes = planned(running_machines(running=running))
    with pytest.raises(DegradedError, match=message) if message else nullcontext():
        Rollout(inventory.load(INVENTORY), 0, force=False, report=print).run(changes)
    assert activated == order


@pytest.mark.slow
@pytest.mark.parametrize("case", restart_cases.CASES)
def test_a_node_is_restarted_by_the_rule_that_site_apply_has(activated, monkeypatch, case):
    change, is_allowed = restart_cases.CASES[case]
    change(reports := five())
    monkeypatch.setattr(AdminClient, "statuses", lambda _: reports)
    monkeypatch.setattr(Rollout, "_verify", lambda *_: None)
    changes = planned(running_machines(running="1"))[:1]
    with nullcontext() if is_allowed else pytest.raises(DegradedError, match="--force"):
        Rollout(inventory.load(INVENTORY), 0, force=False, report=print).run(changes)
    assert len(activated) == is_allowed
    Rollout(inventory.load(INVENTORY), 0, force=True, report=print).run(changes)
    assert len(activated) == is_allowed + 1


def test_not_even_force_restarts_a_node_whose_files_are_gone(monkeypatch):
    reports = five()
    gone = reports[2].checks | {"files": CheckReport(ok=False, detail="")}
    reports[2] = changed(reports[2], ready=False, checks=gone)
    monkeypatch.setattr(AdminClient, "statuses", lambda _: reports)
    monkeypatch.setattr(ssh, "prepare", lambda _: pytest.fail("the machine was changed"))
    with pytest.raises(DegradedError, match=r"node 2 was not restarted.*FilesGone"):
        Rollout(inventory.load(INVENTORY), 0, force=True, report=print).run(
            planned(running_machines(running="1"))
        )


@pytest.fixture
def activated(monkeypatch):
    """The changes that `cluster deploy` has made on five new machines."""
    facts, changes = new_machines(), []
    monkeypatch.setattr(ssh, "_inspect", lambda machine: facts[machine.entry.seat - 1])
    monkeypatch.setattr(ssh, "prepare", lambda _: None)
    monkeypatch.setattr(ssh, "activate", changes.append)
    silent = dict.fromkeys(SEATS, Silent("refused"))
    monkeypatch.setattr(AdminClient, "statuses", lambda _: silent)
    return changes


def deploy(path, *options):
    return CliRunner().invoke(app, ["cluster", "deploy", str(path), *options])


@pytest.mark.parametrize("dry_run", [True, False])
def test_the_command_prints_the_plan_and_changes_only_the_chosen_seats(activated, dry_run):
    done = deploy(INVENTORY, "--seat=2", "--seat=4", *["--dry-run"] * dry_run)
    assert done.exit_code == 0, done.exception
    assert re.findall(r"(?m)^seat (\d) .*: install 2; copy ", done.stdout) == ["2", "4"]
    assert [each.machine.entry.id for each in activated] == ([] if dry_run else [2, 4])
    assert done.stderr.count("quorumvault-local provision") == len(activated)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "warned_of"),
    [
        ("", ["5"]),
        ("--dry-run", ["5"]),
        ("--seat=1 --seat=3 --seat=5", ["3"]),
        ("--seat=1 --seat=3 --seat=3", []),
        ("--seat=1", []),
    ],
)
@pytest.mark.usefixtures("activated")
def test_a_run_with_root_on_three_machines_warns(options, warned_of):
    done = deploy(INVENTORY, *options.split())
    assert done.exit_code == 0, done.exception
    assert re.findall(r"(?m)^Warning: .* root on (\d) machines", done.stderr) == warned_of


@pytest.fixture
def unpacked():
    """A site's own folder, which has no operator's key."""
    shutil.copytree("config", "vault/tenants")
    Path("vault", tenant_tables.SOURCE).write_text(tenant_tables.as_toml(TENANTS))
    path, file = hand_out.write(Path("vault"))[0]
    path.rename(path.name)
    done = CliRunner().invoke(app, [*UNPACK.split()[1:], f"--fingerprint={file.fingerprint}"])
    assert done.exit_code == 0, done.exception
    with Path("site", NODE).open("a") as settings:
        settings.write(CONFIGURATION)
    shutil.rmtree("vault")


@pytest.mark.usefixtures("unpacked")
def test_a_seat_that_the_inventory_lacks_is_refused(activated):
    done = deploy("site.toml", "--seat=1", "--seat=3")
    assert "site.toml has no machine for seat 3" in str(done.exception)
    assert activated == []


def test_a_site_file_is_enough_to_deploy(activated, request, monkeypatch):
    from_directory = planned(new_machines())[0].files
    request.getfixturevalue("unpacked")
    monkeypatch.setattr(ssh, "survey", lambda _: None)
    done = deploy("site.toml")
    assert done.exit_code == 0, done.exception
    assert [change.files for change in activated] == [from_directory]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["node.toml", "my-app.pem"])
@pytest.mark.parametrize(
    ("folder", "old", "new"),
    [
        ("site/config", "", ""),
        ("config", "site/config", "config"),
        ("config", "seat = 1", 'seat = 1, config = "config"'),
    ],
    ids=["edited", "another folder", "the machine's folder"],
)
@pytest.mark.usefixtures("unpacked")
def test_no_machine_gets_other_tenants_than_its_site_file_has(folder, old, new, name):
    site, path = Path("site.toml"), Path(folder, name)
    site.write_text(site.read_text().replace(old, new))
    inventory.load(site)
    if name == "node.toml":
        path.write_text(path.read_text().replace("alg =", "any_device = true\nalg ="))
    else:
        shutil.copy(path.with_name("probe.pem"), path)
    with pytest.raises(InputError, match=f"seat 1 would differ from the coordinator in .* {path}"):
        inventory.load(site)


@pytest.mark.parametrize("state", ["ready", "no answer", None])
def test_without_an_operators_key_the_own_node_says_whether_it_may_restart(
    activated, monkeypatch, state
):
    Path("vault/operator/key.pem").unlink()
    nodes = [quorum.NodeState(n, "dc", True, state if n == 5 else "ready") for n in SEATS]
    monkeypatch.setattr(ssh, "survey", lambda _: state and quorum.Survey(1, 3, 1, nodes))
    rollout = Rollout(
        replace(inventory.load(INVENTORY), probe_key=None), 0, force=False, report=print
    )
    with nullcontext() if state == "ready" else pytest.raises(DegradedError, match="not restarted"):
        rollout.run(planned(running_machines(running="1"))[:1])
    assert len(activated) == (state == "ready")


LOCAL_SSH = r"""#!/bin/bash
# Runs remote.sh here, with its folders in the test's. apt-get only records that it was called.
apt-get() { touch "$HERE/apt-was-called"; echo "no apt in this test"; return 1; }
export -f apt-get
export HERE=$PWD
command=${!#}
LC_ALL=C sed -E "s,(STAGE|current)=/,\1=$HERE/machine/," | bash -c "bash -s ${command#*bash -s}"
"""
MAKE_RELEASE = r"""
mkdir -p bin root/DEBIAN
echo 'Package: quorumvault\nVersion: 2\nArchitecture: all' >root/DEBIAN/control
echo 'Maintainer: test\nDescription: test' >>root/DEBIAN/control
deb=quorumvault_2_$(dpkg --print-architecture).deb
dpkg-deb -Znone --build root $deb
for key in former release-key stranger; do ssh-keygen -q -t ed25519 -N '' -f $key; done
cat former.pub release-key.pub >signers.pub
sed -i "s/quorumvault_2_amd64.deb/$deb/; 1i signer = 'signers.pub'" inventory.toml
sign() { ssh-keygen -q -Y sign -f $1 -n ${2:-quorumvault-release} <SHA256SUMS >SHA256SUMS.sig; }
sha256sum $deb >SHA256SUMS
sign release-key
"""


def make_release(then):
    subprocess.run(["/bin/sh", "-ec", MAKE_RELEASE + then], check=True, capture_output=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("", None),
        ("echo >>$deb", "it differs from the one that was signed"),
        ("echo >>$deb; sha256sum $deb >SHA256SUMS", "SHA256SUMS was changed"),
        ("sed -i s/_2_/_1_/ SHA256SUMS; sign release-key", "it differs from the one"),
        ("sign stranger", "signer did not sign it"),
        ("sign release-key git", "signer did not sign it"),
    ],
)
def test_a_machine_installs_only_the_package_that_the_signer_signed(monkeypatch, change, message):
    make_release(change)
    Path("bin/ssh").write_text(LOCAL_SSH)
    Path("bin/ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(Path("bin").absolute()), prepend=os.pathsep)
    wanted = inventory.load(INVENTORY)
    expected = f"the package was not installed, because .*{message}" if message else "no apt in"
    with pytest.raises(InvalidInputError, match=f"seat 1 .* not changed: {expected}"):
        ssh.prepare(plan.Change(wanted.machines[0], wanted.package, {}, "restart"))
    assert Path("apt-was-called").exists() == (message is None)
    assert list(Path("machine").rglob("*.deb")) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "message"),
    [
        ("rm SHA256SUMS.sig", "has no SHA256SUMS.sig"),
        ("cp release-key signers.pub", "write one public SSH key on each line"),
        ("echo '# none' >signers.pub", "write one public SSH key on each line"),
    ],
)
def test_a_missing_signature_or_a_wrong_signer_file_is_refused_at_once(change, message):
    make_release(change)
    with pytest.raises(InputError, match=message):
        inventory.load(INVENTORY)


@pytest.fixture
def rollout(served, monkeypatch):
    """A rollout whose probe reaches the served vault."""
    skip_pauses(monkeypatch)
    shutil.copy(served.connection_file(), "vault/operator/connection.json")
    return Rollout(inventory.load(INVENTORY), 0, force=False, report=print)


def test_a_rollout_probes_only_the_changed_node_and_leaves_no_record(rollout, served):
    assert rollout._probe(3) == ""
    guesses = [call for call in served.vault.calls if call.path == "/v1/attempts"]
    assert {call.node for call in guesses} == {3}
    assert len({attempt for attempt, _, _ in served.vault.evaluated}) == 2
    assert served.vault.record.active is None


def test_a_rollout_names_the_failed_step_of_the_probe_and_leaves_no_record(rollout, served):
    served.vault.interfere = lambda call, answer: (
        problem(503, "no-quorum") if call.path.endswith("/proof") else answer()
    )
    assert rollout._probe(3) == "the probe failed (step 'right guess': has no quorum)"
    assert served.vault.record.active is None


PROBE_NODE_3 = """
from pathlib import Path
from quorumvault_admin.deploy import inventory, rollout
rollout.Rollout(inventory.load(Path("inventory.toml")), 0, force=False, report=print)._probe(3)
"""


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.usefixtures("rollout")
def test_a_signal_ends_a_rollout_after_the_probe_has_deleted_its_record(served, number):
    def interrupt_the_first_guess(call, answer):
        if call.path == "/v1/attempts":
            process.send_signal(number)
        return answer()

    served.vault.interfere = interrupt_the_first_guess
    with subprocess.Popen([sys.executable, "-c", PROBE_NODE_3]) as process:
        assert process.wait(60) == -number
    assert served.vault.record.active is None


def test_a_rollout_reports_an_unusable_connection_file_as_a_failed_probe(rollout):
    Path("vault/operator/connection.json").unlink()
    assert re.match(r"the probe failed .*vault/operator/connection\.json", rollout._probe(3))


def test_only_a_new_machine_with_a_name_gets_ipv6():
    shutil.rmtree("vault")
    nodes = [f"--node=dc{seat}@vault{seat}.test" for seat in SEATS]
    assert not CliRunner().invoke(app, ["cluster", "create", "vault", "--name=p", *nodes]).exit_code
    name = "etc/quorumvault/node.toml"
    assert planned(new_machines())[0].files[name].count(b'"[::]:') == 4
    assert planned(running_machines(ipv6_listeners="client peer admin ops"))[0].action == "none"
    assert planned(running_machines())[0].files[name].count(b'"0.0.0.0:') == 4
    assert planned(running_machines(ipv6_listeners="client"))[0].files[name].count(b'"[::]:') == 1
