"""Devices differ in key types, attributes, objects and errors; the vault adapts or says why not."""

from __future__ import annotations

import asyncio
import os
import random
import time
from dataclasses import replace
from functools import partial

import pytest
from pkcs11 import Attribute, KeyType, Mechanism, ObjectClass

import hsm
from cluster.raft.hsm_stamp import enrolment
from hsm import calls, errors, stamps, unwrapping
from hsm.key_names import held_names
from hsm.key_templates import CIPHER_USES
from hsm.module import get_module
from hsm.probe import Seat
from quorumvault_admin.doctor.hsm import _round_trip
from tests.support.hsm.other_modules import (
    ALWAYS,
    BUSY,
    DEVICE_ERROR,
    NOT_PERMITTED,
    SOFTHSM,
    WRITE_PROTECTED,
)
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

REGISTRATION_ID = b"r" * 32
LARGEST = random.Random(1).randbytes(stamps.MAX_STAMP_BYTES)


def stamp_objects(token):
    return ["key" if token.is_key(one) else "data" for one in token.private_objects(stamps.LABEL)]


@pytest.mark.parametrize(
    ("name", "key_type", "place"),
    [
        ("softhsm", KeyType.GENERIC_SECRET, "data"),
        ("nss", KeyType.GENERIC_SECRET, "key"),
        ("cloudhsm", KeyType.GENERIC_SECRET, "key"),
        ("luna", KeyType.GENERIC_SECRET, "data"),
        ("needs-locks", KeyType.GENERIC_SECRET, "data"),
        ("nshield", KeyType.SHA512_HMAC, "data"),
        ("yubihsm", KeyType.SHA512_HMAC, "key"),
        pytest.param("kryoptic", KeyType.GENERIC_SECRET, "data", marks=pytest.mark.gate),
    ],
)
async def test_every_supported_device_works_without_special_settings(
    softhsm, blank, name, key_type, place
):
    reference = softhsm.started()
    expected = await reference.subset_prfs(REGISTRATION_ID)
    reference.close()
    settings = blank(name)
    made = softhsm.start_on(settings)
    assert await made.subset_prfs(REGISTRATION_ID) == expected
    for stamp in (LARGEST, b"last"):
        await made.write_stamp(stamp)
        assert made.read_stamp() == stamp
    made.close()

    def inspect(token):
        assert (stamps.read(token), stamp_objects(token)) == (b"last", [place])
        typed = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.KEY_TYPE: key_type}
        assert token.find_key("identity") in token.calls.find(typed)
        for key in token.vault_keys():
            for use in (*CIPHER_USES, Attribute.DERIVE, Attribute.EXTRACTABLE):
                assert token.calls.attribute(key, use) == b"\0"

    softhsm.on_token(settings, inspect)
    assert hsm.destroy(settings) == 10


@pytest.mark.parametrize(
    ("name", "setting", "words"),
    [
        ("cloudkms", {}, "C_CreateObject answered CKR_FUNCTION_NOT_SUPPORTED.*cannot import"),
        ("weak-defaults", {}, "no key with CKA_ENCRYPT off"),
        ("nshield", {"key_type": "generic-secret"}, "CKR_KEY_FUNCTION_NOT_PERMITTED"),
        ("nshield", {"keygen_mechanism": 0x350}, "C_GenerateKey answered CKR_MECHANISM_INVALID"),
        ("cloudhsm", {"stamp_storage": "data-object"}, "CKR_ATTRIBUTE_VALUE_INVALID"),
    ],
)
def test_a_missing_capability_is_named_and_leaves_no_objects_behind(
    softhsm, blank, name, setting, words
):
    settings = replace(blank(name), **setting)
    with pytest.raises(errors.HsmRefused, match=f"refuses permanently.*{words}"):
        softhsm.provision(settings)
    assert hsm.destroy(settings) == 0


@pytest.mark.parametrize("name", ["plain", "luna", "nshield", "cloudhsm", "old-attributes"])
def test_whoever_has_the_pin_cannot_give_a_key_another_use(softhsm, blank, name):
    settings = blank(name)
    softhsm.provision(settings)

    def try_each_key(token):
        for key_name in [*held_names(2, 5, 3), "node"]:
            key = token.find_key(key_name)
            assert token.calls.attribute(key, Attribute.MODIFIABLE) == b"\0"
            assert any(token.calls.attribute(key, Attribute.COPYABLE)) == (name == "old-attributes")
            with pytest.raises(errors.HsmRefused):
                token.calls.copy(key, {Attribute.TOKEN: False, Attribute.DERIVE: True})

    softhsm.on_token(settings, try_each_key)


async def test_a_luna_unwraps_every_key_also_those_of_a_stamp(softhsm, blank, vendor):
    made = softhsm.start_on(replace(blank("luna"), stamp_storage="key-ids"))
    before = vendor["unwraps"]
    await made.write_stamp(LARGEST[:250])
    assert (made.read_stamp(), vendor["unwraps"]) == (LARGEST[:250], before + 3)
    assert made.call(lambda token: token.calls.find({Attribute.KEY_TYPE: KeyType.AES})) == []


@pytest.mark.parametrize("mechanism", [Mechanism.AES_KEY_WRAP, Mechanism.AES_CBC_PAD])
def test_nss_unwraps_the_keys_with_each_standard_mechanism(softhsm, blank, monkeypatch, mechanism):
    def refuse(_calls, _template):
        raise errors.HsmRefused("no C_CreateObject", "")

    monkeypatch.setattr(calls.Calls, "create", refuse)
    monkeypatch.setattr(unwrapping, "MECHANISMS", {mechanism: unwrapping.MECHANISMS[mechanism]})
    assert softhsm.start_on(blank("nss")).healthy  # The start compares each key's check value.


@pytest.mark.parametrize(("code", "name"), [(NOT_PERMITTED, "CKR_KEY_FU"), (1 << 31, "0x8000")])
def test_a_luna_that_may_not_unwrap_names_both_refusals(softhsm, blank, vendor, code, name):
    settings = blank("luna")
    vendor.fail("C_UnwrapKey", code, ALWAYS, skip=3)
    both = f"C_CreateObject answered CKR_TEMPLATE_INCONSISTENT.*C_UnwrapKey answered {name}"
    with pytest.raises(errors.HsmRefused, match=both):
        softhsm.provision(settings)
    assert hsm.destroy(settings) == 0


@pytest.mark.parametrize("function", ["C_Encrypt", "C_UnwrapKey"])
def test_a_busy_luna_unwraps_each_key_only_once(softhsm, blank, vendor, function):
    settings = blank("luna")
    vendor.fail(function, BUSY, skip=2, late=True)
    softhsm.provision(settings)
    assert (vendor["fail_count"], hsm.destroy(settings)) == (0, 10)


@pytest.mark.parametrize("name", ["plain", "cloudhsm"])
async def test_a_new_object_that_is_not_yet_on_every_hsm_is_read_again(
    softhsm, blank, vendor, name
):
    vendor["lag"] = 2
    made = softhsm.start_on(blank(name))
    await made.write_stamp(b"new")
    assert (made.read_stamp(), made.stats.lost) == (b"new", 0)


def test_a_write_fails_if_an_older_stamp_that_it_did_not_find_would_count(
    softhsm, blank, vendor, monkeypatch
):
    monkeypatch.setattr(calls, "STUCK_S", 0.02)

    def play(token):
        stamps.write(token, b"first")
        vendor["lag"] = 1
        token.create_data(stamps.LABEL, stamps.pack(7, b"older"))
        vendor["lag"] = 0
        with pytest.raises(errors.HsmRefused, match="does not return the stamp"):
            stamps.write(token, b"new")

    softhsm.on_token(blank("plain"), play)


async def test_the_event_loop_runs_while_a_fast_device_hangs(softhsm, blank, vendor):
    made = softhsm.start_on(blank("plain"))
    vendor.hang("C_Sign")
    answer = asyncio.ensure_future(made.subset_prfs(REGISTRATION_ID))
    await asyncio.to_thread(wait_until, lambda: vendor["hang"] > 1)
    assert vendor["hang"] == 2, "the call held the interpreter lock until it ended"
    vendor["hang"] = 0
    assert await answer


def test_softhsm_and_nss_are_known_to_run_in_the_process(blank):
    nss = blank("nss")
    assert get_module(SOFTHSM).in_process
    assert get_module(nss.module, nss.init_args).in_process


def test_provision_and_doctor_time_a_stamp_and_leave_only_the_real_one(softhsm, blank, monkeypatch):
    create = stamps._create

    def slow_create(*arguments):
        time.sleep(0.05)
        create(*arguments)

    monkeypatch.setattr(stamps, "_create", slow_create)
    settings, first = blank("cloudhsm"), enrolment(softhsm.ceremony.cluster_id, 2)
    assert softhsm.provision(settings, shards=16, enrolment=first).stamp_ms >= 50
    seat = Seat(2, 5, 3, softhsm.ceremony.check_values)
    assert _round_trip(settings, seat, 16, None).stamp_ms >= 50
    assert softhsm.on_token(settings, stamps.read) == first
    assert hsm.destroy(settings) == 10


def test_doctor_writes_no_stamp_among_the_softhsm_files_of_another_user(softhsm, monkeypatch):
    """The node could not sync such a file, and so could write no stamp while it exists."""
    settings = softhsm.blank()
    softhsm.provision(settings, enrolment=enrolment(softhsm.ceremony.cluster_id, 2))
    seat, written = Seat(2, 5, 3, softhsm.ceremony.check_values), []
    monkeypatch.setattr(stamps, "write", lambda *arguments: written.append(arguments))
    assert _round_trip(settings, seat, 16, None).stamp_ms > 0
    monkeypatch.setattr(os, "geteuid", lambda: softhsm.tokens.stat().st_uid + 1)
    facts = _round_trip(settings, seat, 16, None)
    assert (facts.error, facts.keys, facts.stamp_ms, len(written)) == ("", 9, 0, 1)


def test_doctor_names_a_device_that_cannot_import_keys(softhsm, blank):
    seat = Seat(2, 5, 3, softhsm.ceremony.check_values)
    facts = _round_trip(blank("cloudkms"), seat, 16, None)
    assert "refuses permanently (C_CreateObject" in facts.error
    assert "use another one" in facts.next_step


@pytest.mark.parametrize("late", [False, True])
@pytest.mark.parametrize("function", ["C_CreateObject", "C_GenerateKey"])
def test_a_busy_device_imports_each_key_only_once(softhsm, blank, vendor, function, late):
    settings = blank("cloudhsm")
    self_test_calls = 1 if function == "C_CreateObject" else 0
    vendor.fail(function, BUSY, 3, skip=self_test_calls, late=late)
    softhsm.provision(settings)
    assert vendor["fail_count"] < 3
    assert hsm.destroy(settings) == 10


@pytest.mark.parametrize("name", ["plain", "cloudhsm"])
async def test_a_busy_device_is_asked_again_in_the_same_session(softhsm, blank, vendor, name):
    made = softhsm.start_on(blank(name))
    expected, logins = await made.subset_prfs(REGISTRATION_ID), vendor["logins"]
    for function in ("Sign", "CreateObject", "DestroyObject", "FindObjects", "GetAttributeValue"):
        for late in (False, True):
            vendor.fail(f"C_{function}", BUSY, late=late)
            await made.write_stamp(stamp := f"{function} {late}".encode())
            assert await made.subset_prfs(REGISTRATION_ID) == expected
            assert (made.read_stamp(), vendor["fail_count"]) == (stamp, 0)
            assert len(made._module.call(lambda: stamp_objects(made._token))) == 1
    assert (made.stats.lost, vendor["logins"]) == (0, logins)


async def test_a_device_that_stays_busy_counts_as_unavailable(softhsm, blank, vendor, monkeypatch):
    made = softhsm.start_on(blank("plain"))
    monkeypatch.setattr(calls, "STUCK_S", 0.02)
    vendor.fail("C_Sign", BUSY, ALWAYS)
    with pytest.raises(errors.HsmUnavailable, match="busy or faulty"):
        await made.subset_prfs(REGISTRATION_ID)
    assert not made.healthy
    vendor.heal()
    wait_until(lambda: made.healthy)


@pytest.mark.parametrize(
    ("function", "code"),
    [
        ("C_Sign", NOT_PERMITTED),
        ("C_CreateObject", WRITE_PROTECTED),
        ("C_DestroyObject", WRITE_PROTECTED),
    ],
)
async def test_a_permanent_refusal_is_reported_until_it_ends(
    softhsm, blank, vendor, function, code
):
    made = softhsm.start_on(blank("plain"))
    vendor.fail(function, code, ALWAYS)
    ask = made.subset_prfs if function == "C_Sign" else made.write_stamp
    for _ in range(3):
        with pytest.raises(errors.HsmRefused):
            await ask(REGISTRATION_ID)
        made._module.call(made._reopen)
        assert made.reason.startswith(f"the HSM refuses permanently ({function} answered CKR_")
    assert len(softhsm.on_token(made._settings, stamp_objects)) <= 2
    vendor.heal()
    wait_until(lambda: made.healthy)


@pytest.mark.parametrize(
    ("before", "after"),
    [("data-object", "key-ids"), ("key-ids", "key-ids"), ("key-ids", "data-object")],
)
def test_a_write_that_fails_at_any_call_loses_no_stamp(softhsm, blank, vendor, before, after):
    old, new = LARGEST[:250], LARGEST[-250:]
    objects = {"data-object": ["data"], "key-ids": ["key"] * 3}

    def write(token, storage, data):
        token.settings = replace(token.settings, stamp_storage=storage)
        stamps.write(token, data)

    def play(token):
        for function, place, left in (
            ("C_CreateObject", after, old),
            ("C_DestroyObject", before, new),
        ):
            for step in range(len(objects[place])):
                write(token, before, old)
                assert stamp_objects(token) == objects[before]
                vendor.fail(function, DEVICE_ERROR, skip=step)
                with pytest.raises(errors.HsmUnavailable):
                    write(token, after, new)
                assert stamps.read(token) == left

    softhsm.on_token(blank("plain"), play)


@pytest.mark.parametrize("storage", ["data-object", "key-ids"])
def test_every_search_names_a_class_and_finds_stamps_of_both_forms(softhsm, blank, vendor, storage):
    settings = blank("plain")
    vendor["searches_without_class"] = 0
    vendor.fail("C_CreateObject", BUSY, skip=1, late=True)  # The repetition searches first.
    softhsm.provision(replace(settings, stamp_storage=storage), enrolment=b"first")
    for other in ("auto", "data-object", "key-ids"):
        assert softhsm.on_token(replace(settings, stamp_storage=other), stamps.read) == b"first"
    write = partial(stamps.write, data=b"worker", label=stamps.label_of(0, 2))
    softhsm.on_token(replace(settings, stamp_storage=storage), write)
    assert (hsm.destroy(settings), vendor["searches_without_class"]) == (11, 0)


def test_a_refused_search_for_data_objects_hides_no_stamp(softhsm, blank):
    """The profile of CloudHSM calls the class of data objects invalid."""
    settings = replace(blank("plain"), stamp_storage="data-object")
    softhsm.provision(settings, enrolment=b"first")
    refusing = replace(blank("cloudhsm"), token_label=settings.token_label, pin=settings.pin)
    assert softhsm.on_token(refusing, stamps.read) == b"first"


def test_a_device_that_truncates_ids_keeps_its_old_stamp(softhsm, blank, monkeypatch):
    monkeypatch.setattr(calls, "STUCK_S", 0.02)
    settings = blank("short-ids")
    softhsm.on_token(settings, lambda token: stamps.write(token, b"old"))
    moved = replace(settings, stamp_storage="key-ids")
    with pytest.raises(errors.HsmRefused, match="does not return the stamp"):
        softhsm.on_token(moved, lambda token: stamps.write(token, b"new"))
    assert softhsm.on_token(moved, stamps.read) == b"old"


def test_an_object_that_is_readable_without_login_is_not_accepted_as_a_stamp(softhsm):
    def play(token):
        stamps.write(token, b"private")
        token.calls.create(
            {
                Attribute.CLASS: ObjectClass.DATA,
                Attribute.TOKEN: True,
                Attribute.PRIVATE: False,
                Attribute.LABEL: "quorumvault/stamp",
                Attribute.VALUE: stamps.pack(99, b"public"),
            }
        )
        assert stamps.read(token) == b"private"

    softhsm.on_token(softhsm.blank(), play)
