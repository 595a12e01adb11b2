"""The simulator deletes, undoes and purges keys, and notices if the vault does that wrongly."""

import msgspec
import pytest
from msgspec.structs import replace

from chaos.sim.plan import Settings, draw, from_json, to_json
from chaos.sim.run import run_plan, run_seed
from cluster.host.host import Host
from cluster.limits import UNDO_S
from cluster.state_machine import ledger, record, restore
from cluster.state_machine.commands import DeleteOutcome
from cluster.state_machine.sign_ins import SignIns
from node.api.replica import Replica

pytestmark = pytest.mark.slow

CALM = Settings(seconds=6, kinds=("heal",), slow_devices=False, undos=True)
RESTORED = replace(CALM, restores=1)


def test_a_run_with_a_restore_has_every_kind_of_deletion_and_breaks_no_rule():
    verdict = run_seed(8, RESTORED)
    assert not verdict.broken
    assert set(verdict.totals.deleted_keys) >= {
        "hidden", "undone", "purged", "restored as hidden", "replaced while hidden",
        "deleted finally", "deleted finally while hidden", "hidden by a restore",
    }  # fmt: skip


def test_undos_leave_the_rest_of_a_plan_alone_and_only_free_seeds_have_them():
    plain, with_undos = (draw(7, Settings(undos=undos)) for undos in (None, True))
    assert plain.faults == with_undos.faults
    assert set(plain.jobs) < set(with_undos.jobs)
    assert draw(42, Settings()).undo_s < plain.undo_s == UNDO_S


def test_a_plan_of_an_earlier_release_is_played_with_the_whole_week():
    saved = msgspec.json.decode(to_json(draw(1, replace(CALM, undos=False))))
    del saved["undo_s"], saved["settings"]["undos"]
    verdict = run_plan(from_json(msgspec.json.encode(saved)))
    assert not verdict.broken
    assert "purged" not in verdict.totals.deleted_keys


def early_clock(patch):
    real = Host.set_median_time
    patch.setattr(Host, "set_median_time", lambda host, unix_s: real(host, unix_s + 0.5))
    patch.setattr(Host, "median_time_ms", lambda _: None)


def early_date(patch):
    real = Replica.ordinary_deletion

    async def dated(*arguments):
        return replace(await real(*arguments), time_ms=0)

    patch.setattr(Replica, "ordinary_deletion", dated)


def no_clock(patch):
    patch.setattr(Host, "set_median_time", lambda *_: None)


def forgetful_ledger(patch):
    real = ledger._apply_outcome

    def forgetful(rules, record_id, row, outcome):
        is_deletion = isinstance(outcome, DeleteOutcome)
        outcome = replace(outcome, undo_until_ms=None) if is_deletion else outcome
        return real(rules, record_id, row, outcome)

    patch.setattr(ledger, "_apply_outcome", forgetful)


def final_deletion_hides(patch):
    real = record._delete

    def hiding(before, command):
        after, outcome = real(before, command)
        if after is before or record.shown(before).active is None:
            return after, outcome
        return record.hide(record.shown(before), 0, after.version, after.era), outcome

    patch.setattr(record, "_delete", hiding)


def forgotten_sign_ins(patch):
    real = record.Hidden
    patch.setattr(record, "Hidden", lambda *kept: replace(real(*kept), sign_ins=SignIns()))


def restore_ignores_hiding(patch):
    real = restore.ended

    def ended(old, listed, limit):
        new = real(old, listed, limit)
        return old if isinstance(new, record.HiddenRecord) else new

    patch.setattr(restore, "ended", ended)


@pytest.mark.parametrize(
    ("spoil", "settings", "seed", "rule"),
    [
        (early_clock, CALM, 20, "purged-early"),
        (early_date, CALM, 20, "deletion-misdated"),
        (no_clock, CALM, 20, "purge-missing"),
        (forgetful_ledger, CALM, 20, "ledger-differs"),
        (final_deletion_hides, CALM, 20, "purged-early"),
        (forgotten_sign_ins, CALM, 20, "sign-in"),
        (restore_ignores_hiding, RESTORED, 8, "hidden-key-back"),
    ],
)
def test_a_fault_in_deletions_is_noticed(monkeypatch, spoil, settings, seed, rule):
    spoil(monkeypatch)
    assert run_seed(seed, settings).rule == rule
