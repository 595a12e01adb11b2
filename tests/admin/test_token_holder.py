"""`hsm destroy` says whose keys it is about to destroy, and notices those of another node."""

from __future__ import annotations

import shutil

import pytest

from quorumvault_admin.members.plan import change_of
from quorumvault_admin.token_holder import Holder
from quorumvault_cli.exits import Exit
from tests.support.node.node_toml import SOFTHSM


def test_only_the_node_itself_and_former_nodes_are_expected_on_its_token(lost):
    first = lost.cluster
    replaced = change_of(first, 1, None, {}).after
    lost.backup()
    lost.prepare()
    restored = lost.cluster
    for holder, cluster, node, words, is_stranger in (
        (Holder(1, first.life_id), first, 1, "node 1 (dc1) of vault demo", False),
        (Holder(1, first.life_id), replaced, 6, "node 1 (replaced)", False),
        (Holder(1, first.life_id), restored, 1, "from before its restore", False),
        (Holder(2, first.life_id), first, 1, "node 2 (dc2)", True),
        (Holder(6, first.life_id), first, 1, "node 6 of vault demo", True),
        (Holder(1, restored.life_id), first, 1, "another restore", True),
    ):
        assert words in holder.describe(cluster)
        assert holder.is_stranger(cluster, node) == is_stranger, words


@pytest.mark.slow
def test_the_files_of_the_old_node_do_not_destroy_the_token_of_the_restored_one(lost):
    old = shutil.copy(lost.root / "cluster.json", lost.root / "old.json")
    lost.backup()
    lost.prepare()
    lost.enrol()
    destroy = ["hsm", "destroy", "--module", SOFTHSM, "--token-label", "seat-1", "--node", 1]
    destroy += ["--pin-file", lost.root / "pin", "--cluster-file", old]
    lost.refuses(Exit.CONFLICT, "NOT to node 1", *destroy, "--yes")
    asked = lost.refuses(Exit.CANCELLED, "nothing was changed", *destroy, typed="n\n")
    assert "another restore of vault demo" in asked.stderr
    assert "objects destroyed" in lost.run(*destroy, typed="y\n").stderr
    assert "\n0 objects destroyed" in lost.run(*destroy, "--yes").stderr
