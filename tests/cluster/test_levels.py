"""Levels and lives in the cluster file."""

import hashlib
import json

import pytest
from msgspec.structs import replace

from chaos.sim import Account, World
from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import (
    ClusterFileError,
    at_level,
    encode,
    extends,
    parse,
    replaced,
)
from cluster.membership.config import ClusterConfig, is_newer
from cluster.types import InvariantError
from tests.support.cluster.table_cluster import FOUNDING, place, restored

REPLACED = replaced(FOUNDING, 4, place(6, 4))
FILES = [at_level(each, level) for each in (FOUNDING, REPLACED) for level in (1, 2)]


@pytest.mark.parametrize("old", FILES)
@pytest.mark.parametrize("new", FILES)
def test_a_file_is_newer_if_neither_revision_nor_level_is_lower(old, new):
    follows = new.revision >= old.revision and new.level >= old.level
    assert extends(new, old) == follows
    configs = [replace(ClusterConfig.from_file(each, 1), level=each.level) for each in (old, new)]
    if follows:
        assert is_newer(*configs) == (new != old)
    else:
        with pytest.raises(InvariantError):
            is_newer(*configs)


@pytest.mark.parametrize("first", ["cluster file", "data"])
def test_the_store_rises_to_a_next_level_with_the_cluster_file_or_with_its_data(first):
    world = World().start()
    node, level = world.nodes[1], HIGHEST_LEVEL + 1
    if first == "cluster file":
        node.host.adopt(replace(world.config(1), level=level))
    else:
        node.host._parts.durability.batch.level = level
        Account("user").enrol(world, 1)
    world.run(1)
    assert (node.store.level, world.nodes[2].store.level) == (level, HIGHEST_LEVEL)


def test_a_replacement_keeps_the_level_and_the_life():
    for before in (FOUNDING, at_level(FOUNDING, 2), restored(FOUNDING)):
        after = replaced(before, 4, place(6, 4))
        assert (after.level, after.life_id) == (before.level, before.life_id)


def test_only_a_restore_begins_another_life():
    assert {each.life_id for each in FILES} == {FOUNDING.cluster_id}
    one = restored(FOUNDING)
    others = [
        FOUNDING,
        restored(FOUNDING, 8),
        restored(FOUNDING, nonce="1"),
        replace(one, limit=11),
    ]
    for other in others:
        assert other.life_id != one.life_id
        assert not extends(one, other)
        assert not extends(other, one)


def test_the_life_id_survives_saving_the_file():
    """Enrolments hold it, so a new field must not change it: its default has to be UNSET."""
    restore = {
        "epoch": 7, "revision": 0, "guesses": 3, "nonce": "0" * 32, "backups": ["AAE="],
        "files": [{"name": "a", "sha256": "0" * 64}], "ended": [], "ended_until": None,
    }  # fmt: skip
    fixed = json.loads(encode(FOUNDING)) | {"restore": restore}
    cluster = parse(json.dumps(fixed | {"level": 2}).encode())
    del fixed["revision"], fixed["nodes"], fixed["retired"]
    text = "quorumvault life\0" + json.dumps(fixed, sort_keys=True, separators=(",", ":"))
    assert cluster.life_id.bytes == hashlib.sha256(text.encode()).digest()[:16]


def test_the_life_id_does_not_depend_on_the_order_of_keys():
    one = restored(replace(FOUNDING, check_values={"seal": "11" * 8, "identity": "00" * 8}))
    assert (
        parse(json.dumps(json.loads(encode(one)), sort_keys=True).encode()).life_id == one.life_id
    )


def test_the_members_at_a_restore_are_the_founders_of_the_new_life():
    assert replaced(restored(REPLACED), 1, place(7, 1)).founders() == (1, 2, 3, 5, 6)


@pytest.mark.parametrize(
    ("fields", "line"),
    [
        ({"level": 99, "later": 1}, "finalized at level 99, and this program knows levels up to"),
        *(({"level": bad}, r"\$\.level") for bad in (1, 0, "2", None, True)),
        ({"restore": json.loads(encode(restored(FOUNDING)))["restore"]}, "at least level 2"),
        (
            {"level": 2, "restore": json.loads(encode(restored(REPLACED)))["restore"]},
            "restore.revision",
        ),
    ],
)
def test_an_invalid_level_or_restore_is_named_in_the_error(fields, line):
    with pytest.raises(ClusterFileError, match=line):
        parse(json.dumps(json.loads(encode(FOUNDING)) | fields).encode())
