"""What turning backups off deletes, for every combination of its facts."""

from __future__ import annotations

import pytest

from quorumvault.backup.operations.disable_plan import DisableFacts, plan_deletion


def plan(*, delete=False, stored=True, others=False, written=True, lacks=False, alone=True):
    folders, devices = ("qv2-key",) * stored, ("tablet",) * others
    return plan_deletion(DisableFacts(delete, alone, folders, devices, written, lacks))


@pytest.mark.parametrize(
    ("delete", "stored", "others", "manifests", "folders"),
    [
        (False, False, False, False, False),
        (False, False, True, False, False),
        (False, True, False, False, False),
        (False, True, True, False, False),
        (True, False, False, False, False),
        (True, False, True, False, False),
        (True, True, False, True, True),
        (True, True, True, True, False),
    ],
)
def test_backups_go_only_on_request_and_folders_only_if_no_other_device_uses_them(
    delete, stored, others, manifests, folders
):
    for lacks in (False, True):
        made = plan(delete=delete, stored=stored, others=others, lacks=lacks)
        assert (made.deletes_own_manifests, made.deletes_key_folders) == (manifests, folders)
        made = plan(delete=delete, stored=stored, others=others, lacks=lacks, alone=False)
        assert (made.deletes_own_manifests, made.deletes_key_folders) == (manifests, False)
        made = plan(delete=delete, stored=stored, others=others, written=False, lacks=lacks)
        assert (made.deletes_own_manifests, made.deletes_key_folders) == (False, False)


@pytest.mark.parametrize(
    ("facts", "codes"),
    [
        ({}, []),
        ({"others": True}, ["other-devices"]),
        ({"lacks": True}, []),
        ({"delete": True}, []),
        ({"alone": False}, []),
        ({"delete": True, "alone": False}, ["other-devices"]),
        ({"written": False}, []),
        ({"delete": True, "written": False}, ["other-devices"]),
        ({"delete": True, "written": False, "stored": False}, []),
        ({"delete": True, "lacks": True}, ["copies-elsewhere"]),
        ({"delete": True, "lacks": True, "others": True}, ["other-devices", "copies-elsewhere"]),
    ],
)
def test_the_user_is_told_what_stays(facts, codes):
    assert [each.code for each in plan(**facts).notices] == codes
