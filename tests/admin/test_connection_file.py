"""A rewrite of the operator's connection file keeps the signing keys, which no other file has."""

from __future__ import annotations

import json

import pytest

from cluster.membership.cluster_file import replaced
from quorumvault import connection
from quorumvault_admin import connection_file
from quorumvault_admin.create import create_cluster
from quorumvault_admin.directory import save_directory
from quorumvault_admin.errors import InvalidInputError
from tests.support.cluster.table_cluster import place


@pytest.fixture
def path(tmp_path):
    return connection_file.path_in(tmp_path)


@pytest.fixture
def replace_a_node(tmp_path):
    nodes = [place(number, number) for number in range(1, 6)]
    cluster = create_cluster(tmp_path, name="table", nodes=nodes).cluster
    return lambda: save_directory(tmp_path, replaced(cluster, 4, place(6, 4)), pytest.fail)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_new_vault_has_five_keys_and_a_rewrite_keeps_them(replace_a_node, path, encoding):
    keys = connection.read(path).signing_keys
    assert len(keys) == 5
    path.write_text(path.read_text(), encoding, newline="\r\n")
    replace_a_node()
    rewritten = connection.read(path)
    assert (rewritten.endpoints[3].node, rewritten.signing_keys) == (6, keys)


def test_an_older_file_stays_without_keys(replace_a_node, path):
    fields = json.loads(path.read_text())
    del fields["signing_keys"]
    path.write_text(json.dumps(fields))
    replace_a_node()
    assert connection.read(path).signing_keys is None


def test_keys_under_a_misspelt_name_are_kept(replace_a_node, path):
    keys = json.loads(path.read_text())["signing_keys"]
    path.write_text(path.read_text().replace("signing_keys", "signingKeys"))
    replace_a_node()
    assert json.loads(path.read_text())["signingKeys"] == keys


def test_a_mistyped_key_is_kept_and_does_not_stop_a_repair(replace_a_node, path):
    fields = json.loads(path.read_text())
    fields["signing_keys"][2] = "mistyped"
    path.write_text(json.dumps(fields))
    replace_a_node()
    assert json.loads(path.read_text())["signing_keys"] == fields["signing_keys"]


@pytest.mark.parametrize(
    "damage",
    [
        lambda text: text.replace('"signing_keys":', '"signing_keys"'),
        lambda text: text.replace('"tenant":', '"signing_keys": null, "tenant":'),
        lambda text: text.replace("false", '"no"'),
        lambda text: f"[{text}]",
        lambda text: "",
    ],
)
def test_an_unreadable_file_is_not_overwritten(replace_a_node, path, tmp_path, damage):
    path.write_text(damage(path.read_text()))
    files = path, tmp_path / "cluster.json"
    before = [each.read_bytes() for each in files]
    with pytest.raises(InvalidInputError, match=r"connection\.json.* lose its signing_keys"):
        replace_a_node()
    assert [each.read_bytes() for each in files] == before
