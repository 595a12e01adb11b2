"""Deletions and their undo, from the token to the answer (deletion.md)."""

import asyncio
import time
from dataclasses import replace

import pytest
from msgspec import UNSET

from cluster.levels import UNDO_LEVEL
from cluster.state_machine.commands import Barrier, Delete, Hide
from node.api import records
from node.api.tokens import Scope, Tokens
from node.config.schema import Limits
from node.config.tenants import ClaimRules, SignInLimits
from node.problems import Problem
from quorumvault_engines.api import UndoBody
from tests.support.node.memory_vault import LIMIT, NAME
from tests.support.node.phone import KEY, DirectPhone, refused
from tests.support.waiting import until

UNDO = frozenset({Scope.UNDO})


def caller_of(vault, scope, allowed=UNDO, **table):
    tenant = replace(vault.config(1, Limits()).tenants[0], **table)
    tokens = Tokens([tenant], NAME, lambda *_: DirectPhone(vault).record_id)
    return tokens.caller(f"Bearer {vault.token(time.time(), scope=scope)}", allowed)


class Backend(DirectPhone):
    """The backend of a tenant with sign-in limits. Its tokens have no time of a sign-in."""

    def __init__(self, vault):
        super().__init__(vault)
        self.caller = caller_of(vault, "vault:undo", allow_undo=True, limits=SignInLimits(600, 3))

    async def undo(self, made, era, node=1):
        return await records.undo(
            self.parts(node), self.caller, UndoBody(era, made.registration_id)
        )


async def test_a_key_comes_back_with_the_guesses_that_it_had(vault, phone):
    made, backend = await phone.register(), Backend(vault)
    for _ in range(3):
        await phone.attempt(phone.guess(b"wrong")[1])
    vault.nodes[1].host.median_ms = 86_400_000
    await phone.delete(1)
    seen = await backend.look()
    assert (seen.state, seen.undone, seen.deleted.registration_id) == (
        "none",
        False,
        made.registration_id,
    )
    times = seen.deleted.deleted_at, seen.deleted.undo_until
    assert times == ("1970-01-02T00:00:00.000Z", "1970-01-09T00:00:00.000Z")
    for node in (2, 3):  # The repetition changes nothing.
        answer = await backend.undo(made, seen.era, node)
        assert (answer.guesses_remaining, answer.receipt.version) == (LIMIT - 3, 7)
    assert await phone.recover() == KEY
    seen = await backend.look()
    assert (seen.undone, seen.deleted) == (True, UNSET)


async def test_a_user_cannot_tell_a_hidden_key_from_an_erased_one(vault):
    seen = []
    for final in ("true", "false"):
        phone = DirectPhone(vault, final)
        await phone.register()
        await records.delete(phone.parts(1), phone.caller, 1, final=final)
        status, problem = await phone.look(), await refused(phone.recover())
        fields = {name: getattr(status, name) for name in status.__struct_fields__}
        del fields["receipt"], fields["record_id"]
        seen.append((fields, status.receipt.version, problem.body()))
    assert seen[0] == seen[1]


async def exhaust(phone):
    for _ in range(LIMIT):
        await phone.attempt(phone.guess(b"wrong")[1])


def delete(phone, era, **options):
    return records.delete(phone.parts(1), phone.caller, era, **options)


@pytest.mark.parametrize(
    ("steps", "code"),
    [
        ([lambda p: delete(p, 1, final="true")], "not-registered"),
        ([lambda p: delete(p, 1, reason="moved")], "not-registered"),
        ([lambda p: delete(p, 1), lambda p: delete(p, 2, final="true")], "not-registered"),
        ([exhaust, lambda p: delete(p, 1)], "not-registered"),
        ([lambda p: delete(p, 1), DirectPhone.register], "conflict"),
        ([lambda p: delete(p, 1), DirectPhone.register, lambda p: delete(p, 3)], "not-registered"),
    ],
    ids=["final", "moved", "final afterwards", "exhausted", "newer key", "newer key deleted"],
)
async def test_a_refused_undo_names_the_reason_and_changes_nothing(vault, phone, steps, code):
    made, backend = await phone.register(), Backend(vault)
    for step in steps:
        await step(phone)
    before = await backend.look()
    assert (await refused(backend.undo(made, before.era))).code == code
    assert (await backend.look()).receipt.version == before.receipt.version


async def test_an_undo_in_another_era_is_stale(vault, phone):
    made = await phone.register()
    await phone.delete(1)
    assert (await refused(Backend(vault).undo(made, 1))).code == "stale"


async def test_a_registration_that_was_pending_cannot_destroy_the_undone_key(vault, phone):
    made = await phone.register()
    await phone.delete(1)
    await phone.put(newer := await phone.prepare(password=b"new"))
    await Backend(vault).undo(made, 2)
    assert (await refused(phone.activate(newer))).code == "conflict"
    assert await phone.recover() == KEY


@pytest.mark.parametrize("final", ["", "1", "True", "yes"])
async def test_a_misspelled_final_deletes_nothing(phone, final):
    await phone.register()
    assert (await refused(delete(phone, 1, final=final))).code == "malformed"
    assert (await phone.look()).state == "active"


async def test_a_vault_that_is_not_finalized_gets_no_new_command(vault, phone):
    vault.nodes[1].host.written_level = UNDO_LEVEL - 1
    made = await phone.register()
    before = len(vault.log.entries)
    await phone.delete(1)
    assert (await refused(Backend(vault).undo(made, 2))).code == "not-registered"
    assert [type(command) for command, _ in vault.log.entries[before:]] == [Delete, Barrier]


async def test_a_late_node_without_the_finalized_file_erases_no_hidden_key(vault, phone):
    made, late = await phone.register(), vault.nodes[2].host
    await phone.look(2)
    late.written_level, late.held = UNDO_LEVEL - 1, True
    await phone.delete(1)
    repeated = asyncio.create_task(phone.delete(2, node=2))
    await until(lambda: len(late.proposed) == 2)
    late.held = False
    late.catch_up()
    await repeated
    assert type(late.proposed[-1]) is Hide
    assert (await Backend(vault).undo(made, 2)).guesses_remaining == LIMIT


@pytest.mark.parametrize(
    ("scope", "table", "advice"),
    [
        ("vault:undo", {}, "allow_undo"),
        ("vault:manage vault:undo", {}, "allow_undo"),
        ("vault:manage", {"allow_undo": True}, "sign a token with that scope"),
        (
            None,
            {"allow_undo": True, "claims": ClaimRules(grant=frozenset({Scope.MANAGE}))},
            "sign a token with that scope",
        ),
    ],
)
async def test_an_undo_needs_both_the_scope_and_the_setting(vault, scope, table, advice):
    with pytest.raises(Problem, match=advice) as raised:
        caller_of(vault, scope, **table)
    assert raised.value.code == "forbidden"


async def test_the_scope_without_the_setting_shows_no_hidden_key(vault, phone):
    await phone.register()
    await phone.delete(1)
    phone.caller = caller_of(vault, "vault:manage vault:undo", frozenset(Scope))
    seen = await phone.look()
    assert (seen.deleted, seen.undone) == (UNSET, UNSET)
