"""The runbooks' diagnostic commands run against five real nodes, and print what the pages show.

The alerts that need a compromised node are tested only with their good output.
"""

from __future__ import annotations

import pytest

from chaos.process.disk import why_no_mount
from node.monitoring.removals import ALWAYS_EXPLAINED
from quorumvault import Denied, Vault
from tests.support import forked
from tests.support.deploy.health_faults import FAULTS, FaultyVault
from tests.support.docs import runbooks
from tests.support.engines import sodium_client as opaque
from tests.support.system.accounts import Account, Guess
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.gate]

NODE = 5
"""The node whose machine runs `quorumvault-local`. Most faults are injected there."""
LIMIT = 3
WARNING = 4
"""`doctor` warns about a test's machine, for example because its data is in memory."""


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    root = tmp_path_factory.mktemp("runbooks")
    vault = FaultyVault(root, wan="none", shards=4, limit=LIMIT, grace_s=2)
    try:
        key = root / "tenant/public.pem"
        probe = f'[[tenants]]\niss = "quorumvault-probe"\nalg = "EdDSA"\npublic_key_file = "{key}"'
        for number, node in vault.cluster.nodes.items():
            node.config.write_text(f"{node.config.read_text()}\n{probe}\n")
            assert vault.command("node", "reload", str(number)).exit_code == 0
        vault.heal()
        assert vault.command("cluster", "backup", str(root / "backups")).exit_code == 0
        account = Account(vault, "alice")
        account.register(NODE, b"right", b"key")
        assert account.recover(NODE, b"right") == b"key"
        account.close()
        yield vault
    finally:
        vault.close()


def run(vault, command):
    node = vault.cluster.nodes[NODE]
    variables = node.environment | {
        "QUORUMVAULT_LOCAL_CONFIG": str(node.config),
        "QUORUMVAULT_CONNECTION": str(vault.connection_file),
    }
    ours = {"s3://bucket/vault": "backups", "probe.key": "tenant/private.pem"}
    program, *words = (str(vault.root / ours[each]) if each in ours else each for each in command)
    module = "quorumvault_cli.local" if program == "quorumvault-local" else forked.PROGRAM
    return forked.run(words, variables, module=module)


def until_shown(vault, name, kind):
    runbook = runbooks.ALL[name]

    def shown():
        output = "".join(run(vault, command).stdout for command in runbook.commands)
        print(output)  # noqa: T201 - for a failure's report
        return not runbook.lines_missing_from(output, kind)

    wait_until(shown, f"the commands print {runbook.sample(kind)}", 60)


def guess_wrong(vault, meanwhile=lambda: None):
    """Register an account, and then send as many wrong passwords as lock it."""
    account = Account(vault, "bob")
    account.register(NODE, b"right", b"key")
    meanwhile()
    for _ in range(LIMIT):
        guess = Guess(opaque.login_start(b"wrong"), b"wrong")
        account.client.ask(account.url(NODE), "POST", "/v1/attempts", guess.body)
    account.close()


def guess_without_hsms(vault):
    def remove_hsms():
        FAULTS["hsm-three"].inject(vault)
        wait_until(lambda: "share-givers" in vault.probe(NODE, "/readyz")[1], "they are missed")

    guess_wrong(vault, remove_hsms)


def send_a_forged_token(vault):
    token = f"{vault.token('alice').rpartition('.')[0]}.{'A' * 86}"
    url = f"https://{vault.cluster.nodes[NODE].entry.client}"
    with (
        Vault([url], ca_file=vault.ca_file, token=token, state_file=None) as client,
        pytest.raises(Denied),
    ):
        client.status()


def delete_many_keys(vault):
    options = {"state_file": None, "hazmat_identity_ksf": True}
    with Vault.from_connection(vault.connection_file, "unused", **options) as backend:
        for number in range(ALWAYS_EXPLAINED + 1):
            user = backend.for_account(f"user-{number}", state_file=None)
            user.register("cobalt ferry underneath nine")
            user.delete()


def add_tenant_without_keys(vault):
    table = f'[[tenants]]\niss = "my-app"\njwks_url = "https://{vault.unused_address(NODE)}/keys"\n'
    for node in vault.cluster.nodes:
        vault.configure(node, "[limits]", f"{table}[limits]")


@pytest.mark.parametrize(
    "command", sorted({c for each in runbooks.ALL.values() for c in each.commands}), ids=" ".join
)
def test_a_diagnostic_command_succeeds_on_a_healthy_vault(vault, command):
    done = run(vault, command)
    assert done.returncode in ((0, WARNING) if "doctor" in command else (0,)), done
    assert done.stdout + done.stderr or {"--level", "--kind"} & set(command), done


@pytest.mark.parametrize("name", runbooks.PAGING)
def test_a_healthy_vault_prints_the_good_output(vault, name):
    until_shown(vault, name, "Good")


INJECTIONS = {
    "LockoutSpike": guess_wrong,
    "GuessesRunningOut": guess_wrong,
    "TokensRefused": send_a_forged_token,
    "ErrorsHigh": guess_without_hsms,
    "ShareGiversShort": FAULTS["hsm-two"].inject,
    "DiskFull": FAULTS["disk-full"].inject,
    "FilesGone": FAULTS["store-one"].inject,
    "CertificateExpiresSoon": FAULTS["certificate-soon"].inject,
    "QuorumAtRisk": FAULTS["kill-two"].inject,
    "NoLeader": FAULTS["kill-three"].inject,
    "ClientsRefused": FAULTS["port-all"].inject,
    "TenantRefused": add_tenant_without_keys,
    "MassDeletion": delete_many_keys,  # It comes last, because its alarm stays for three hours.
}


@pytest.mark.parametrize("name", INJECTIONS)
def test_the_fault_prints_the_bad_output(vault, name):
    if name == "DiskFull" and (why := why_no_mount()):
        pytest.skip(why)
    try:
        INJECTIONS[name](vault)
        until_shown(vault, name, "Bad")
    finally:
        vault.heal()
