"""An undo rests on two data centers, and acts in the vault to which the account belongs."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta, timezone

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from chaos.conformance.wire import Call, ok, problem
from cluster.state_machine.record import UndoneRecord
from quorumvault import _arguments, errors
from quorumvault_engines.encoding import b64u_encode
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, elsewhere, fail, serve

DELETED_AT = "2027-01-09T15:04:05.678Z"
DELETED = datetime.fromisoformat(DELETED_AT)


class VaultOfBackend(HonestVault):
    """The vault as a token with `vault:undo` sees it."""

    def serve(self, node, method, path, body, authorization=""):
        if path != "/v1/record/undo" or node in self.down:
            return super().serve(node, method, path, body, authorization)
        self.calls.append(call := Call(node, method, path, json.loads(body)))
        call.step = "undo"
        interfere = self.interfere or (lambda _, answer: answer())
        return interfere(call, lambda: self._undo(call))

    def _undo(self, call):
        if self.hidden is None or call.body["era"] != self.era:
            return problem(409, "stale")
        self.undo()
        return ok(receipt=self.receipt())

    def _look(self, call):
        answer = super()._look(call).but(undone=isinstance(self.record, UndoneRecord))
        if self.hidden is None:
            return answer
        times = {"deleted_at": DELETED_AT, "undo_until": "2027-01-16T15:04:05.678Z"}
        return answer.but(
            deleted={"registration_id": b64u_encode(self.hidden.registration_id), **times}
        )


def with_hidden_key(**options):
    vault = VaultOfBackend(**options)
    Client(vault, None).register()
    vault.hide()
    vault.calls.clear()
    return vault


def undo(backend, since=None):
    return backend._call("undo", since and _arguments.moment(since, "since"))


@pytest.mark.parametrize("nodes", [(1,), (1, 2), (1, 2, 3, 4, 5)])
def test_an_undo_can_be_repeated(nodes):
    backend = Client(vault := with_hidden_key(), None, nodes=nodes)
    assert backend.status().undo_until == DELETED + timedelta(days=7)
    assert [undo(backend).undone for _ in range(2)] == [True, True]
    assert [each.step for each in vault.calls].count("undo") == 1
    assert Client(vault, None).recover() == KEY


def test_an_undo_needs_as_many_requests_as_a_deletion():
    undo(Client(vault := with_hidden_key(), None))
    steps = [(each.step, each.node) for each in vault.calls if each.step != "vault"]
    assert steps == [("record", 1), ("undo", 1), ("record", 2)]


@pytest.mark.parametrize(("later_ms", "state"), [(-1, "active"), (0, "active"), (1, "none")])
def test_a_key_that_was_deleted_before_the_given_time_stays_hidden(later_ms, state):
    since = DELETED.astimezone(timezone(timedelta(hours=-7))) + timedelta(milliseconds=later_ms)
    assert undo(Client(vault := with_hidden_key(), None), since).state == state
    assert (vault.hidden is None) == (state == "active")


@pytest.mark.parametrize("since", [DELETED.replace(tzinfo=None), DELETED_AT, 0])
def test_the_time_must_be_a_datetime_with_a_zone(since):
    with pytest.raises((TypeError, ValueError), match="since must"):
        _arguments.moment(since, "since")


LIES = {
    "pretends to undo": {"undo": lambda _: ok()},
    "refuses the undo": {"undo": lambda _: problem(404, "not-registered")},
    "loses its answer": {"undo": lambda answer: answer() and None},
    "shows no deleted key": {"record": lambda answer: answer().but(deleted=None)},
    "knows no undo": {"record": lambda answer: answer().but(deleted=None, undone=None)},
    "shows the key as back": {
        "record": lambda answer: answer().but(
            deleted=None, undone=True, state="active", registration_id=bytes(32)
        )
    },
}


@pytest.mark.parametrize("liar", [1, 2])
@pytest.mark.parametrize("lie", LIES)
def test_one_node_cannot_keep_the_key_hidden(lie, liar):
    serve(vault := with_hidden_key(), (liar,), **LIES[lie])
    status = undo(Client(vault, None))
    assert (status.undone, status.registration_id) == (True, vault.active.registration_id)


def test_a_key_that_is_registered_during_the_undo_stays():
    def register_first(answer):
        if vault.hidden:
            elsewhere(vault, lambda device: device.register(b"newer", b"n" * 32))
        return answer()

    serve(vault := with_hidden_key(), undo=register_first)
    assert "newer key" in str(fail(errors.Conflict, undo, Client(vault, None)))
    assert Client(vault, None).recover(b"newer") == b"n" * 32


def test_a_malformed_time_is_a_fault_of_the_node():
    def misdate(answer):
        deleted = json.loads(answer().body)["deleted"]
        return answer().but(deleted=deleted | {"undo_until": "x" * 24})

    serve(vault := with_hidden_key(), record=misdate)
    fail(errors.Tampered, Client(vault, None).status)


def test_an_account_that_has_not_moved_is_undone_in_the_previous_vault():
    old, new = with_hidden_key(cluster_id=PREVIOUS_CLUSTER), VaultOfBackend()
    backend = Client(new, None, previous=old)
    assert backend.status().deleted_at == DELETED.astimezone(UTC)
    assert undo(backend).undone
    assert (bool(old.active), new.record) == (True, None)


@pytest.mark.parametrize(
    ("there", "error"),
    [("active", errors.Conflict), ("erased", errors.NotRegistered), ("hidden", None)],
)
def test_an_account_that_has_used_the_new_vault_is_undone_only_there(there, error):
    old, new = with_hidden_key(cluster_id=PREVIOUS_CLUSTER), VaultOfBackend()
    Client(new, None).register(b"newer")
    if there != "active":
        Client(new, None).delete(final=there == "erased")
    backend = Client(new, None, previous=old)
    assert (backend.status().deleted_at is None) == (there != "hidden")
    assert fail(error, undo, backend) if error else undo(backend).undone
    assert (old.active, bool(new.active)) == (None, there != "erased")


def test_a_key_that_the_new_vault_gets_during_the_undo_is_reported():
    def register_first(answer):
        Client(new, None).register(b"newer")
        return answer()

    old, new = with_hidden_key(cluster_id=PREVIOUS_CLUSTER), VaultOfBackend()
    serve(old, undo=register_first)
    fail(errors.Conflict, undo, Client(new, None, previous=old))
