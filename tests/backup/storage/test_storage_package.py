"""What other code assumes about `quorumvault.storage` without importing it."""

import pytest

from quorumvault.backup.format.objects import MAX_CHUNK_OBJECT_BYTES
from quorumvault.storage.refusals import MAX_PROBE_BYTES
from quorumvault.storage.urls import FOLDER_SCHEMES
from tests.support import ROOT


def test_a_storage_can_be_probed_with_the_largest_chunk():
    assert MAX_PROBE_BYTES >= MAX_CHUNK_OBJECT_BYTES


@pytest.mark.parametrize("script", ["deploy/site/quorumvault", "deploy/stackctl/settings.py"])
def test_a_script_that_runs_without_the_package_knows_the_same_schemes_of_folders(script):
    assert f"{'|'.join(FOLDER_SCHEMES)}):" in (ROOT / script).read_text()
