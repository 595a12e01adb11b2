"""The Kotlin and Swift packages on a device that fails, and the removal of their state."""

from __future__ import annotations

import base64
import contextlib
import json
import os
import socket
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.conformance.trial import PASSWORD
from chaos.conformance.vault import CLUSTER, PREVIOUS_CLUSTER, HonestVault
from clients.tests import languages, test_swift
from clients.tests.phone_sweep import (
    SLACK_S,
    Case,
    all_cases,
    check_typo_and_right_password,
    sweep,
)
from clients.tests.steered_phone import TOKEN, App, running
from tests.support.sdk import released_states

KOTLIN = App((*languages.KOTLIN[:-1], "tests.SteeredKt"), tls=True)
STATE_KEY = bytes(32)

pytestmark = pytest.mark.slow


@pytest.fixture(
    scope="module", params=["kotlin", pytest.param("swift", marks=test_swift.pytestmark)]
)
def app(request):
    if request.param == "kotlin":
        return KOTLIN
    return App(test_swift.built("Steered"), tls=test_swift.CAN_PIN)


@pytest.fixture(scope="module")
def started(app, tmp_path_factory):
    with running(app, tmp_path_factory.mktemp("phone")) as phone:
        yield phone


@pytest.fixture
def phone(started):
    started.begin(guesses_left=10)
    return started


def interrupt(phone, operation, step):
    """Cancel a call when the vault has performed this step, before the answer arrives."""
    first = threading.Lock()

    def cancel(call, answer):
        if call.step != step:
            return answer()
        if first.acquire(blocking=False):  # a late copy at another node would cancel the next call
            phone.order("cancel")
        return replace(answer(), delay_s=3600)

    phone.vault.interfere = cancel
    assert phone.call(operation).kind == "cancelled"
    phone.settle()


def test_a_sample_of_faults_leaves_the_key_recoverable(tmp_path):
    cases = [
        Case("recover", "lock", 1, "hang", 1),
        Case("recover", "proof", 1, "cancel-and-hang", 1),
    ]
    sweep(replace(KOTLIN, state_key=STATE_KEY), tmp_path, cases)


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_every_fault_of_every_step_leaves_the_key_recoverable(app, tmp_path, record_property):
    app = replace(app, state_key=STATE_KEY)
    cases = list(all_cases(app, tmp_path))
    record_property("cases", len(cases))
    sweep(app, tmp_path, cases)


@pytest.mark.search
@pytest.mark.parametrize("phase", ["connection", "handshake", "refusal"])
def test_a_node_that_cannot_be_reached_costs_no_guess_and_no_extra_time(phone, phase):
    assert phone.call("recover").has_key  # loads all code
    with contextlib.ExitStack() as stack:
        node = stack.enter_context(socket.socket())
        node.bind(("127.0.0.1", 0))
        if phase != "refusal":
            node.listen(0 if phase == "connection" else 100)
        if phase == "connection":  # the kernel ignores further clients when the backlog is full
            stack.enter_context(socket.create_connection(node.getsockname()))
        port = node.getsockname()[1]
        phone.urls = {seat: f"https://127.0.0.1:{port}/{seat}" for seat in phone.urls}
        began = time.monotonic()

        result = phone.call("recover", timeout_s=1)

    assert time.monotonic() - began < 1 + SLACK_S
    assert (result.kind, result.charged) == ("unavailable", "no"), result
    assert phone.call("remove-state").kind == "ok"  # so no attempt is open, and the lock is free


@pytest.mark.gate
def test_a_name_lookup_that_hangs_ends_at_the_deadline(tmp_path):
    os.mkfifo(tmp_path / "hosts")
    java, *rest = KOTLIN.command
    app = replace(KOTLIN, command=(java, f"-Djdk.net.hosts.file={tmp_path}/hosts", *rest))
    with running(app, tmp_path) as phone:
        phone.urls = {n: url.replace("127.0.0.1", "localhost") for n, url in phone.urls.items()}
        result = phone.call("recover", timeout_s=2)
    assert (result.kind, result.charged) == ("unavailable", "no")
    assert "no connection in time" in result.message


@pytest.mark.gate
@pytest.mark.parametrize("operation", ["recover", "register"])
def test_a_lack_of_memory_is_found_before_the_record_changes(phone, operation):
    assert phone.call("recover").has_key  # loads all code
    phone.begin(guesses_left=1 if operation == "recover" else None)
    record = phone.vault.record
    phone.limit_memory()

    result = phone.call(operation)

    phone.settle()
    assert (result.kind, result.charged) == ("internal/device", "no")
    assert "memory" in result.message
    assert phone.vault.record == record
    assert phone.call(operation).has_key


@pytest.mark.gate
@pytest.mark.parametrize("guesses_left", [10, 2, 1])
def test_a_guess_that_loses_its_memory_midway_is_finished_later(phone, guesses_left):
    def limit(call, answer):
        if call.step == "attempt":
            phone.limit_memory()
        return answer()

    phone.leave_guesses(guesses_left)
    phone.vault.interfere = limit

    result = phone.call("recover")

    phone.settle()
    assert (result.kind, result.charged) == ("internal/device", "yes")
    check_typo_and_right_password(phone)


@pytest.mark.gate
def test_a_token_with_a_lone_surrogate_is_blamed_on_the_token_function(tmp_path):
    with running(KOTLIN, tmp_path) as phone:
        phone.steer = lambda _: {"token": "a\ud83d"}
        assert phone.call("recover").kind == "token-failed"


@pytest.mark.gate
def test_an_app_that_blocks_all_shared_threads_recovers_with_its_last_guess(tmp_path):
    with running(KOTLIN, tmp_path) as phone:
        phone.begin(guesses_left=1)
        phone.order("block-threads")

        assert phone.call("recover").has_key


@pytest.mark.parametrize(
    "content",
    [b"", b'{"vers', b"[]", b"\xff", b" " * 65_537, b" " * (17 << 20)],
    ids=["empty", "cut", "list", "not UTF-8", "too large", "huge"],
)
def test_a_damaged_state_stays_until_the_app_removes_it(phone, content):
    phone.state_file.write_bytes(content)
    temporary = phone.state_file.with_name(f".{phone.state_file.name}.new")
    temporary.write_text("left by a killed process")

    assert phone.call("recover").kind == "storage/damaged"
    assert phone.state_file.read_bytes() == content
    assert phone.call("remove-state").kind == "ok"
    assert not phone.state_file.exists()
    assert not temporary.exists()
    assert phone.vault.calls == []
    assert phone.call("remove-state").kind == "ok"


@pytest.mark.gate
@pytest.mark.parametrize("is_removable", [True, False])
def test_a_state_whose_key_is_lost_can_be_removed(tmp_path, is_removable):
    with running(replace(KOTLIN, state_key=STATE_KEY), tmp_path) as phone:
        phone.begin(guesses_left=10)
        assert phone.call("recover").has_key
        store = {"state_key": os.urandom(32).hex(), "is_removable": is_removable}

        assert phone.call("recover", **store).kind == "storage/damaged"
        assert phone.call("remove-state", **store).kind == "ok"
        assert phone.state_file.exists() != is_removable
        assert phone.call("recover", **store).has_key


@pytest.mark.gate
@pytest.mark.parametrize("is_removable", [True, False])
@pytest.mark.parametrize(("operation", "step"), [("recover", "attempt"), ("register", "put")])
def test_only_force_removes_an_interrupted_call(phone, operation, step, is_removable):
    phone.begin(guesses_left=10 if operation == "recover" else None)
    interrupt(phone, operation, step)
    state = phone.state_file.read_bytes()

    assert phone.call("remove-state", is_removable=is_removable).kind == "unfinished"
    assert phone.state_file.read_bytes() == state
    assert phone.call("remove-state", is_removable=is_removable, force=True).kind == "ok"
    assert phone.state_file.exists() != is_removable
    assert phone.call("remove-state", is_removable=is_removable).kind == "ok"


def test_only_force_removes_a_state_that_is_too_new_or_inaccessible(phone):
    phone.state_file.write_text(json.dumps({"format": 99}))
    assert phone.call("remove-state").kind == "storage/too-new"
    phone.steer = lambda step: {"how": "fail"} if step == "load" else {}
    assert phone.call("remove-state").kind == "storage/inaccessible"
    assert phone.state_file.exists()
    assert phone.call("remove-state", force=True).kind == "ok"
    assert not phone.state_file.exists()


def test_not_even_force_removes_a_state_that_is_in_use(phone):
    phone.state_file.write_text("state")
    with phone.locked():
        assert phone.call("remove-state", force=True, timeout_s=0.1).kind == "storage/in-use"
    assert phone.state_file.exists()


@pytest.mark.gate
@pytest.mark.parametrize(
    ("step", "answer"), [("lock", None), ("remove", {"how": "fail"})], ids=["late lock", "failure"]
)
def test_a_removal_that_has_failed_does_not_happen_later(phone, step, answer):
    phone.state_file.write_text("state")
    phone.steer = lambda each: answer if each == step else {}

    assert phone.call("remove-state", force=True, timeout_s=0.1).kind == "storage/inaccessible"

    phone.settle()
    assert phone.state_file.exists()


@pytest.mark.gate
def test_the_state_of_another_account_is_told_from_an_attack(phone):
    assert phone.call("recover").has_key
    phone.vault = HonestVault(account="bob", tokens=(TOKEN,), key_seed=phone.vault.key_seed)

    assert phone.call("recover").kind == "tampered/other-account"
    assert phone.call("remove-state").kind == "ok"
    assert phone.call("recover").kind == "not-registered"


@pytest.mark.gate
def test_the_state_of_another_vault_can_be_removed(phone):
    assert phone.call("recover").has_key
    state = phone.state_file.read_text()
    phone.state_file.write_text(state.replace(str(CLUSTER), str(PREVIOUS_CLUSTER)))

    assert phone.call("recover").kind == "storage/other-vault"
    assert phone.call("remove-state").kind == "ok"
    assert phone.call("recover").has_key


@pytest.mark.gate
@pytest.mark.parametrize("step", ["attempt", "proof"])
def test_a_last_guess_that_release_0_3_0_encrypted_is_continued(tmp_path, step):
    """The `EncryptedStore` of that release wrote these files from the core's released states."""
    encrypted = Path(__file__).with_name("released_0_3") / f"kotlin-{step}.state"
    with running(replace(KOTLIN, state_key=STATE_KEY), tmp_path) as phone:
        trial = released_states.continued(f"0.3.0-core-{step}", phone.listeners, None)
        phone.vault, trial.vault.tokens = trial.vault, (TOKEN,)
        phone.state_file.write_bytes(encrypted.read_bytes())
        assert phone.guesses_left == 0

        assert base64.b64decode(phone.call("recover", PASSWORD).backup_key) == trial.key
