"""No command dates anything against the evidence that it has, and the CA's end is announced."""

from __future__ import annotations

import datetime as dt
import itertools
import socket
import time
from contextlib import contextmanager, nullcontext

import pytest
from typer.testing import CliRunner

from cluster.transport import certificates
from node import withdrawals
from node.monitoring.verdict import Silent
from quorumvault_admin import clock
from quorumvault_admin.certs import key_pair, withdrawing
from quorumvault_admin.client import AdminClient
from quorumvault_admin.create import create_cluster
from quorumvault_admin.errors import InvalidInputError
from quorumvault_cli.program import app
from tests.support.admin.directory_commands import file_contents, run, take_rotation_steps
from tests.support.node.five_reports import changed, five, group

DAY_S = 86_400


@contextmanager
def issuing_clock(ahead_s):
    """Certificates are dated by a clock that is so far ahead of this machine's."""
    with pytest.MonkeyPatch.context() as patched:
        now = certificates._now() + dt.timedelta(seconds=ahead_s)
        patched.setattr(certificates, "_now", lambda: now)
        yield


def words(line, directory):
    return [each.replace("DIR", str(directory)) for each in line.split()]


@pytest.fixture
def nodes_say(created, monkeypatch):
    def answer(ahead_s):
        cluster, reports = created[1].cluster, {}
        for node, report in five().items():
            groups = [group(node, shard, 1) for shard in range(cluster.shards)]
            clock_s = time.time() + ahead_s
            reports[node] = changed(report, groups=groups, level=cluster.level, clock_s=clock_s)
        monkeypatch.setattr(
            AdminClient, "statuses", lambda client: {n: reports[n] for n in client.nodes}
        )

    return answer


@pytest.mark.parametrize(
    ("ahead_s", "refused"),
    [
        ([590] * 5, False),
        ([610] * 5, True),
        ([-610] * 5, True),
        ([DAY_S, DAY_S, 0, 0, 0], False),
        ([DAY_S, DAY_S, DAY_S, 0, 0], True),
        ([DAY_S, DAY_S, None, None, None], True),
        ([DAY_S, None, None, None, None], False),
        ([DAY_S], False),
        ([1e300] * 5, True),
        ([None] * 5, False),
    ],
)
def test_most_of_the_answering_nodes_decide_within_ten_minutes(ahead_s, refused):
    statuses = {
        node: Silent("down") if each is None else changed(five()[node], clock_s=time.time() + each)
        for node, each in enumerate(ahead_s, 1)
    }
    with pytest.raises(InvalidInputError, match="set the clock") if refused else nullcontext():
        clock.STRICT.against_nodes(statuses)


@pytest.mark.parametrize("honest", range(4))
@pytest.mark.parametrize("own_s", [-DAY_S, 0, DAY_S])
def test_two_liars_move_the_time_only_towards_the_truth(honest, own_s):
    for lies in itertools.product((-365 * DAY_S, -3600, 0, 3600, 365 * DAY_S), repeat=2):
        clocks = clock.NodeClocks(dict(enumerate([*lies, *[-own_s] * honest])))
        error_s = own_s + clocks.correction_s
        assert min(0, own_s) <= error_s <= max(0, own_s)
        assert error_s == 0 or honest < 3


def refused_until_trusted(line, directory):
    """With the option, the command warns. It may then fail because these tests have no nodes."""
    before = file_contents(directory)
    code, said = run(*words(line, directory))
    assert (code, file_contents(directory)) == (2, before), said
    assert socket.gethostname() in said
    option = said.partition("repeat the command with ")[2]
    only_warns(f"{line} {option}", directory)


def only_warns(line, directory):
    done = CliRunner().invoke(app, words(line, directory))
    assert "set the clock that is wrong" in " ".join(done.stderr.split()), done.exception
    assert "clock" not in str(done.exception).replace(str(directory), "")
    assert getattr(done.exception, "exit_code", done.exit_code) not in {1, 2}, done.exception


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "member replace 4 --cluster DIR --no-wait",
        "member update 3 --cluster DIR --host 127.0.0.2",
        "certs authority DIR --switch",
    ],
)
def test_a_command_that_asks_the_nodes_refuses_a_clock_that_is_ahead(directory, nodes_say, line):
    take_rotation_steps(directory, "--next")
    nodes_say(-200 * DAY_S)
    refused_until_trusted(line, directory)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "certs issue DIR --operator ada --out DIR/ada",
        "certs renew DIR --node 2",
        "certs renew --connection DIR/operator/connection.json --authority-key DIR/offline/ca.key",
        "certs authority DIR --next",
        "member replace 4 --cluster DIR --no-wait",
        "member update 3 --cluster DIR --host 127.0.0.2",
        "cluster restore DIR --from DIR/backups",
    ],
)
def test_a_clock_behind_the_newest_certificate_is_refused(directory, nodes_say, line):
    (directory / "backups").mkdir()
    nodes_say(0)
    with issuing_clock(3600):
        assert run("certs", "renew", directory, "--operator", "operator")[0] == 0
    refused_until_trusted(line, directory)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "site files DIR",
        "certs renew DIR --all --if-due",
        "certs authority DIR --finish --offline",
        "member replace 4 --cluster DIR --dry-run",
        "member update 3 --cluster DIR --host 127.0.0.2 --dry-run",
        "member update 3 --cluster DIR --host 127.0.0.2 --no-certificate",
    ],
)
def test_a_command_that_issues_no_certificate_only_warns(directory, nodes_say, line):
    take_rotation_steps(directory, "--next", "--switch")
    nodes_say(3600)
    with issuing_clock(3600):
        assert run("certs", "renew", directory, "--operator", "operator")[0] == 0
    only_warns(line, directory)


@pytest.mark.parametrize(("ahead_s", "code"), [(540, 0), (660, 2), (200 * DAY_S, 2)])
def test_certificates_of_a_fast_clock_can_be_replaced(directory, ahead_s, code):
    with issuing_clock(ahead_s):
        assert run("certs", "renew", directory, "--node", 1)[0] == 0
    assert run("certs", "renew", directory, "--node", 2)[0] == code
    assert run("certs", "renew", directory, "--node", 1, "--trust-clock")[0] == 0
    assert run("certs", "renew", directory, "--node", 2)[0] == 0


def test_the_vault_does_not_switch_to_a_ca_from_the_future(directory):
    with issuing_clock(200 * DAY_S):
        take_rotation_steps(directory, "--next")
    before = file_contents(directory)
    code, said = run("certs", "authority", directory, "--switch", "--offline", "--trust-clock")
    assert (code, "discard that CA" in said, file_contents(directory)) == (2, True, before), said
    trusted = directory / "ca.pem"  # The manual says how to discard it.
    trusted.write_text(trusted.read_text().rpartition("-----BEGIN")[0])
    take_rotation_steps(directory, "--next", "--switch")


@pytest.mark.slow
@pytest.mark.parametrize(("days_left", "warns"), [(731, False), (729, True), (300, True)])
def test_the_commands_warn_two_years_before_the_ca_ends(created, tmp_path, days_left, warns):
    directory = tmp_path / "old"
    with issuing_clock((days_left - certificates.AUTHORITY_DAYS) * DAY_S + 3600):
        create_cluster(directory, name="old", nodes=created[1].cluster.nodes)
    for line in ("renew DIR --all", "list DIR", "issue DIR --operator ada --out DIR/ada"):
        done = CliRunner().invoke(app, ["certs", *words(line, directory)])
        said = " ".join(done.stderr.split())
        assert (done.exit_code, "the CA expires on" in said) == (0, warns), line
    left = key_pair.certificate(directory / "ada/cert.pem").not_valid_after_utc
    assert round((left.timestamp() - time.time()) / DAY_S) == min(398, days_left)
    assert f"valid for {min(398, days_left)} days" in said


@pytest.mark.parametrize(
    ("nodes_ahead_s", "option", "later_s", "warning"),
    [
        (590, "", 590, "is refused too"),
        (3, "", 3, ""),
        (0, "", 0, ""),
        (-590, "", 0, "is refused too"),
        (DAY_S, "--trust-clock", 0, "set the clock that is wrong"),
    ],
)
def test_a_withdrawal_is_dated_by_the_later_of_both_clocks(
    directory, nodes_say, monkeypatch, nodes_ahead_s, option, later_s, warning
):
    began = time.time()
    nodes_say(nodes_ahead_s)
    monkeypatch.setattr(withdrawing, "_send", lambda _, ours, nodes: dict.fromkeys(nodes, ours))
    done = CliRunner().invoke(app, words(f"certs withdraw DIR --operator ada {option}", directory))
    said = " ".join(done.stderr.split())
    assert done.exit_code == 0, done.exception
    assert began <= withdrawals.read(directory)["ada"] - later_s <= time.time() + 1
    assert warning or withdrawals.read(directory)["ada"] <= time.time(), "a new one would fail"
    assert warning in said if warning else "the clock" not in said, said
