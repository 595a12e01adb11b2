"""The SDK of the last release and this one, against the nodes of both (docs/spec/versions.md).

In each test one SDK begins, and the other one continues with the same state file.
"""

from __future__ import annotations

import json
import secrets
import subprocess
from functools import partial
from pathlib import Path

import pytest

from tests.support.releases import COMMITS, LATEST
from tests.support.sdk import released_client
from tools.bench.builds import CHECKOUT, Build

CALL = CHECKOUT / "tests/support/system/sdk_call.py"

pytestmark = pytest.mark.gate


@pytest.fixture(scope="module")
def builds(tmp_path_factory):
    released = Build.of(COMMITS[LATEST], tmp_path_factory.mktemp("released") / "source")
    return {"old": released, "new": Build(source=CHECKOUT)}


@pytest.fixture(scope="module", params=["new", "old"], ids="{} nodes".format)
def connection_file(request, builds, tmp_path_factory):
    root = tmp_path_factory.mktemp("nodes") / "vault"
    with builds[request.param].demo(root, "--wan", "none", "--shards", "2") as file:
        yield file


@pytest.fixture
def calls(connection_file, tmp_path):
    """For each SDK, a function that makes a call for the same new account."""
    account = secrets.token_hex(8)
    builds = {"old": released_client.build(), "new": Build(source=CHECKOUT)}

    def call(build, *words, device="phone", dies_after=""):
        argv = [build.python, CALL, connection_file, account, tmp_path / device, dies_after, *words]
        answer = json.loads(subprocess.check_output(argv, env=build.environment()))
        assert Path(answer["sdk"]).parents[1] == build.source
        return answer["outcome"]

    return {name: partial(call, build) for name, build in builds.items()}


@pytest.fixture(params=[("old", "new"), ("new", "old")], ids=lambda each: f"{each[0]} SDK first")
def sdks(request, calls):
    return [calls[name] for name in request.param]


def test_a_key_is_registered_recovered_given_a_new_password_and_deleted(sdks):
    one, other = sdks
    key = one("register", "first")
    assert len(bytes.fromhex(key)) == 32
    assert other("status") == ["active", 10, True]
    assert other("recover", "first", device="new phone") == key
    assert one("recover", "wrong", device="new phone") == ["WrongPassword", 9]
    assert other("status") == ["active", 9, True]
    assert other("change_password", "first", "second") == key
    assert one("recover", "first") == ["WrongPassword", 9]
    assert one("recover", "second") == key
    assert one("status") == ["active", 10, True]
    assert other("delete") is None
    assert one("recover", "second") == "NotRegistered"


def test_a_deletion_of_the_last_release_can_be_undone_unless_a_final_one_follows(calls, request):
    old, new = calls["old"], calls["new"]
    key = old("register", "right")
    assert old("recover", "wrong") == ["WrongPassword", 9]
    assert old("delete") is None
    if request.node.callspec.params["connection_file"] == "new":
        assert new("undo_deletion", device="backend") == ["active", 9, False]
        assert old("recover", "right") == key
        assert old("delete") is None
        assert new("delete_finally") is None
        assert new("undo_deletion", device="backend") == "NotRegistered"
    assert len(bytes.fromhex(old("register", "again"))) == 32


def test_a_final_deletion_works_with_the_nodes_of_both_releases(calls):
    old, new = calls["old"], calls["new"]
    old("register", "right")
    for _ in range(2):
        assert new("delete_finally") is None
        assert old("recover", "right") == "NotRegistered"
    assert new("undo_deletion", device="backend") in {"NotRegistered", "Denied"}


def test_an_interrupted_guess_is_continued_and_counted_once(sdks):
    one, other = sdks
    key = one("register", "right")
    assert one("recover", "wrong", dies_after=r"POST \S+/v1/attempts: 20") == "died"
    assert other("status", device="new phone") == ["active", 9, False]
    assert other("recover", "wrong") == ["WrongPassword", 9]
    assert one("recover", "right", dies_after=r"POST \S+/proof: 20") == "died"
    assert other("recover", "right") == key
    assert other("status") == ["active", 10, True]


@pytest.mark.parametrize("step", [r"PUT \S+: 20", r"POST \S+/activation: 20"], ids=["PUT", "POST"])
def test_an_interrupted_registration_is_finished(sdks, step):
    one, other = sdks
    if replaces := "activation" in step:  # a first key needs no such request
        one("register", "earlier")
    assert one("replace" if replaces else "register", "right", dies_after=step) == "died"
    assert other("resume_registration") == "registered"
    assert one("status") == ["active", 10, True]
    assert len(bytes.fromhex(other("recover", "right", device="new phone"))) == 32
