"""The drill against five real nodes, while the test injects the faults as an operator would."""

import asyncio
import json
import signal
import subprocess
from contextlib import asynccontextmanager, closing, contextmanager

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.drill import run
from chaos.drill.report import as_page, as_text
from chaos.drill.vault import RunningVault
from chaos.drill.verdict import MIN_CALLS
from chaos.local.python_process import QUORUMVAULT
from chaos.page.document import as_html
from chaos.timeline import MIN_OUTAGE_MS, timeline_of
from quorumvault import AsyncVault, connection
from quorumvault_admin.errors import ConflictError
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.inputs.keys import private_pem
from tests.support import forked
from tests.support.system.harness import Vault5, vault5
from tests.support.waiting import until
from tools import bugbank

pytestmark = pytest.mark.system


class Operator:
    """Watches a drill. `report` is set when it has ended."""

    has_begun = False

    def __init__(self, vault, name=None, wait_s=60):
        file, prefix = connection.load(vault.connection_file), run.account_prefix(name)
        self.drill = run.Drill(file, prefix, self, seconds=3600, wait_s=wait_s)

    def say(self, _text):
        pass

    def tick(self, _drill):
        self.has_begun = True

    async def sees_calls(self):
        def completed():
            return sum(each.completed for each in self.drill.accounts)

        goal = completed() + MIN_CALLS
        await until(lambda: completed() >= goal, 60)

    async def sees_reads(self, state, count):
        """The report's outages come from the readers, which may notice a change last."""

        def nodes_in_state():
            history = self.drill.history
            period = {"begin_ns": self.drill._began_ns, "end_ns": history.now_ns()}
            lanes = timeline_of(history.events, readers=run.READERS, names={}, **period).nodes
            latest = [span for lane in lanes for span in lane.spans[-1:]]
            return sum(each.state == state and each.length_ms > MIN_OUTAGE_MS for each in latest)

        await until(lambda: nodes_in_state() >= count, 60)

    async def sees_a_lock(self):
        await until(lambda: any(each.code == "locked" for each in self.drill.history.events), 60)

    async def sees_serving(self, count):
        await until(lambda: list(self.drill.vault.states.values()).count("serving") == count, 60)


@asynccontextmanager
async def drilling(vault, **options):
    """Run a drill during the block, and end it as Ctrl-C does."""
    operator = Operator(vault, **options)
    task = asyncio.create_task(operator.drill.run())
    try:
        await until(lambda: operator.has_begun or task.done(), 150)
        yield operator
    finally:
        operator.drill.interrupt()
        operator.report = await task
        print(as_text(operator.report))  # noqa: T201 - shown when a test fails


def phone(vault, account):
    arguments = connection.load(vault.connection_file).client(account)
    return AsyncVault(**arguments, state_file=None, hazmat_identity_ksf=True)


def outcome(report):
    return report.verdict, report.guess_gained, report.key_lost


@pytest.fixture(autouse=True)
def _quick_steps(monkeypatch):
    monkeypatch.setattr(run, "STEP_S", 0.5)


async def test_it_passes_while_two_nodes_are_dead_and_leaves_no_key_or_secret(killable_vault):
    async with drilling(killable_vault) as operator:
        await asyncio.to_thread(killable_vault.kill, 4, 5)
        await operator.sees_serving(3)
        await operator.sees_calls()
    report, drill = operator.report, operator.drill
    assert outcome(report) == ("passed", "no", "no")
    assert (report.keys_recovered, report.accounts_exhausted) == (7, 3)
    assert [lane.spans[-1].state for lane in report.timeline.nodes][3:] == ["no answer"] * 2
    assert "not serving at the end: dublin, stockholm" in as_text(report)
    assert len({each.account for each in drill.history.events if each.guesses_remaining == 0}) == 3
    published = as_html(as_page(report)) + repr(report)
    assert "eyJ" not in published  # the beginning of every token
    assert "127.0.0.1" not in published
    for each in drill.accounts:
        for secret in (each.expect.password, each.expect.backup_key):
            assert not any(form(secret) in published for form in (bytes.hex, b64u_encode, repr))
        async with phone(killable_vault, each.account) as device:
            assert (await device.status()).state == "none"


@pytest.mark.gate
async def test_it_measures_the_outage_while_three_nodes_are_dead(killable_vault):
    async with drilling(killable_vault) as operator:
        await operator.sees_calls()
        before_s = operator.drill.elapsed_s
        await asyncio.to_thread(killable_vault.kill, 1, 2, 3)
        await operator.sees_serving(0)
        await operator.sees_reads("no answer", 3)
        down_s = operator.drill.elapsed_s
        await asyncio.to_thread(killable_vault.restart, 1, 2, 3)
        await operator.sees_serving(5)
        await operator.sees_reads("serving", 5)
        await operator.sees_calls()
        after_s = operator.drill.elapsed_s
    assert outcome(operator.report) == ("passed", "no", "no")
    outage = max(operator.report.timeline.outages, key=lambda each: each.length_ms)
    assert before_s - 1 < outage.begin_ms / 1000 < down_s < outage.end_ms / 1000 < after_s
    assert "The vault was down for" in as_text(operator.report)


@pytest.mark.gate
async def test_a_vault_that_stays_down_is_inconclusive_and_keeps_the_keys(killable_vault):
    async with drilling(killable_vault, wait_s=15) as operator:
        await operator.sees_calls()
        await asyncio.to_thread(killable_vault.kill, 1, 2, 3)
    assert outcome(operator.report) == ("inconclusive", "unknown", "unknown")
    assert "until the end" in as_text(operator.report)
    assert all(each.account in operator.report.left_behind[0] for each in operator.drill.accounts)


async def test_it_refuses_an_account_that_has_a_key(shared_vault):
    async with phone(shared_vault, "drill-taken-9") as owner:
        key = (await owner.register("correct horse")).backup_key
        drill = Operator(shared_vault, "taken").drill
        with pytest.raises(ConflictError, match="drill-taken-9 has a key"):
            await drill.run()
        assert {each.op for each in drill.history.events} == {"observe"}
        assert await owner.recover("correct horse") == key


@pytest.mark.gate
async def test_it_reports_a_key_that_is_gone_and_spares_one_that_appears(shared_vault, monkeypatch):
    monkeypatch.setattr(run, "STEP_S", 3600)
    async with (
        phone(shared_vault, "drill-shared-2") as loser,
        phone(shared_vault, "drill-shared-9") as owner,
    ):
        async with drilling(shared_vault, name="shared") as operator:
            await loser.delete()
            await owner.register("correct horse", replace=True)
        assert (await owner.status()).guesses_remaining == 10
    assert outcome(operator.report) == ("failed", "unknown", "yes")
    assert "Another client registered a key for drill-shared-9" in as_text(operator.report)


@pytest.mark.gate
async def test_it_passes_twice_under_one_name_with_a_short_grace_and_a_sign_in_limit(tmp_path):
    with vault5(tmp_path, shards=2, limit=3, grace_s=1, witness=False) as vault:
        for node in vault.ids:
            file = tmp_path / f"node-{node}" / "node.toml"
            limited = "[[tenants]]\nguesses_per_sign_in = 2\nmax_auth_age_s = 60"
            file.write_text(file.read_text().replace("[[tenants]]", limited))
        vault.terminate(*vault.ids)
        vault.restart(*vault.ids)
        for _ in range(2):
            async with drilling(vault, name="weekly") as operator:
                operator.drill.accounts[-1].exhausted_at = 1e-6
                await operator.sees_a_lock()
                await operator.sees_calls()
            assert outcome(operator.report) == ("passed", "no", "no")


@contextmanager
def vault_with_bug(name, folder):
    """The nodes run a patched copy of the code, so they cannot be forked from this process."""
    (bug,) = bugbank.bugs([name])
    bugbank.copy_tree(folder / "tree")
    assert not bugbank.apply(bug, folder / "tree")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio, "create_subprocess_exec", asyncio.subprocess.create_subprocess_exec)
        patch.setenv("PYTHONPATH", str(folder / "tree"))
        vault = Vault5(folder / "vault", wan="none", shards=1)
    with closing(vault):
        yield vault


@pytest.mark.gate
def test_it_fails_against_a_vault_that_charges_a_retry(tmp_path):
    with vault_with_bug("06-retry-charged-twice", tmp_path) as vault:
        done = forked.run([*command(vault), "--duration", "1"])
    assert (done.returncode, done.stdout[:7]) == (1, "FAILED:"), done.stdout + done.stderr
    assert "was charged twice" in done.stdout


@pytest.mark.gate
async def test_it_sees_the_guess_that_a_buggy_vault_gives_back(tmp_path, monkeypatch):
    """The fault is a late copy of the request that stored a key."""
    uploads, request = {}, RunningVault.request

    async def recorded(self, node, account, method, *rest):
        if method == "PUT":
            uploads[account] = (self, node, account, method, *rest)
        return await request(self, node, account, method, *rest)

    monkeypatch.setattr(RunningVault, "request", recorded)
    with vault_with_bug("20-registration-retry-resets", tmp_path) as vault:
        async with drilling(vault) as operator:
            guesser = operator.drill.accounts[-1]
            await until(lambda: guesser.guesses)
            assert (await request(*uploads[guesser.account])).ok
    assert outcome(operator.report)[:2] == ("failed", "yes")


def command(vault):
    return ["chaos", "drill", "--connection", str(vault.connection_file)]


@pytest.mark.gate
def test_a_signal_at_once_is_inconclusive_and_still_writes_the_page(shared_vault):
    arguments = [*QUORUMVAULT, *command(shared_vault), "--html", "-", "-o", "json"]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(arguments, text=True, **pipes) as process:
        assert any("serving" in line for line in process.stderr)
        process.send_signal(signal.SIGTERM)
        html, rest = process.communicate()
    assert process.returncode == 9
    assert html.startswith("<!doctype html>")
    assert "<h1>Inconclusive</h1>" in html
    assert "Let it run longer" in json.loads(rest.splitlines()[-1])["inconclusive"][0]


def test_a_key_that_the_vault_does_not_know_is_named_as_the_cause(shared_vault, tmp_path):
    key = tmp_path / "other.key"
    key.touch(0o600)
    key.write_bytes(private_pem(Ed25519PrivateKey.generate()))
    done = forked.run([*command(shared_vault), "--key", key])
    assert done.returncode == 6, done.stderr
    assert "refuses the tokens" in done.stderr
