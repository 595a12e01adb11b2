"""What a node notes about a caller for its audit trail, and whose logins it leaves out."""

import asyncio
import time
from dataclasses import replace

import pytest
from structlog.testing import capture_logs

from cluster.state_machine.commands import PROBE_MARK
from quorumvault.events import account_hash
from quorumvault_engines.identifiers import account_key
from tests.support.node.api_client import ApiClient, listening
from tests.support.node.memory_vault import CLUSTER_ID, RECORD_KEY
from tests.support.node.phone import DirectPhone
from tests.support.waiting import until

DELETE = "DELETE", "/v1/record?era=0"


@pytest.mark.parametrize(("claim", "auth_time"), [(1500, 1500), (None, None), ("\x1b[2J", None)])
async def test_the_asker_has_the_tokens_facts_and_a_digest_that_the_tenant_knows(
    vault, claim, auth_time
):
    token = vault.token(time.time(), auth_time=claim)
    async with listening(vault) as session:
        status, *_ = await ApiClient(vault, session).ask(*DELETE, token=token)
    (asker,) = vault.nodes[1].host.asked.values()
    assert (status, asker.issuer, asker.auth_time) == (200, "demo", auth_time)
    key, signed = account_key(RECORD_KEY, CLUSTER_ID, "demo"), token.rpartition(".")[0]
    assert asker.token_digest == account_hash(key, signed)


async def test_another_spelling_of_the_signature_has_the_same_digest(vault):
    token = vault.token(time.time())
    asked, digests = vault.nodes[1].host.asked, []
    async with listening(vault) as session:
        for each in (token, f"{token}=="):
            await ApiClient(vault, session).ask(*DELETE, token=each)
            digests.append(asked.popitem()[1].token_digest)
    assert digests[0] == digests[1]


@pytest.mark.parametrize(
    ("given", "is_kept"),
    [("ticket-7", True), ("x" * 65, False), ("a issuer=b", False), ("", False)],
)
async def test_the_request_id_is_that_of_the_log(vault, given, is_kept):
    async with listening(vault) as session:
        with capture_logs() as logged:
            await ApiClient(vault, session).ask(*DELETE, headers={"X-Request-Id": given})
    (asker,) = vault.nodes[1].host.asked.values()
    assert (asker.request_id, asker.request_id == given) == (logged[-1]["id"], is_kept)


async def test_a_caller_who_hangs_up_is_known(vault):
    host = vault.nodes[1].host
    host.held = True
    async with listening(vault) as session:
        call = asyncio.create_task(ApiClient(vault, session).ask(*DELETE))
        await until(lambda: host.proposed)
        assert len(host.asked) == 1
        call.cancel()
        await asyncio.wait([call])


@pytest.mark.parametrize("is_probe", [True, False])
async def test_only_the_probes_proofs_are_marked(vault, is_probe):
    phone = DirectPhone(vault, "probe-nightly")
    phone.caller = replace(phone.caller, is_probe=is_probe)
    await phone.register()
    await phone.recover()
    marks = [command.sign_in for command, _ in vault.log.sent[-2:]]
    assert marks == [None, PROBE_MARK if is_probe else None]
