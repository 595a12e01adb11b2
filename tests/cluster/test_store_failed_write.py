"""After any one write of a commit has failed, the store opens with the old or the new batch."""

from __future__ import annotations

import shutil
from contextlib import closing

import pytest

from cluster.storage.scan import scan
from cluster.storage.store import LmdbStore
from tests.support import forked, write_faults
from tests.support.abilities import needs_root
from tests.support.cluster import one_commit

pytestmark = [pytest.mark.slow, needs_root]


@pytest.mark.parametrize("earlier", [2, 3], ids=["one meta page", "the other"])
def test_the_store_opens_after_each_write_of_a_commit_has_failed(tmp_path, earlier):
    good, path = tmp_path / "good", tmp_path / "store"
    for _ in range(earlier):
        one_commit.commit(good, b"old")

    def commit(point):
        shutil.rmtree(path, ignore_errors=True)
        faults = write_faults.WriteFaults(shutil.copytree(good, path))
        faults.begin(point, write_faults.no_space)
        words = faults.arguments(one_commit.__name__, path, "new" * 5000)
        has_failed = forked.run(words, module=write_faults.__name__).returncode != 0
        assert has_failed == (point is not None)
        scan(path, one_commit.KEY)
        with closing(LmdbStore.open(path, one_commit.KEY)) as store:
            assert store.get("meta", b"value") == (b"old" if has_failed else b"new" * 5000)
        one_commit.commit(path, b"next")
        scan(path, one_commit.KEY)
        return faults.points

    for point in commit(None):
        commit(point)
