"""Password strength: ratings and refusals, in limited time."""

# ruff: noqa: RUF001 - the passwords are in many scripts

from __future__ import annotations

import time
import unicodedata
from pathlib import Path

import pytest

from quorumvault._internal import is_weak_password
from quorumvault.backup.errors import WeakPassword
from quorumvault.backup.key.strength import rate, require

GOOD = "cobalt ferry underneath nine"


@pytest.mark.parametrize(
    ("password", "least", "most"),
    [
        ("", 0, 0),
        ("password", 0, 0),
        ("qwertyuiop", 0, 1),
        ("a" * 5000, 0, 1),
        ("liverpool1984", 0, 2),
        (GOOD, 4, 4),
        (GOOD.encode(), 4, 4),
        ("a" * 64 + GOOD, 4, 4),
        (b"\xff\xfe\x00 no text at all \x80\x81", 3, 4),
    ],
)
def test_passwords_are_rated_from_0_to_4(password, least, most):
    assert least <= rate(password).score <= most


@pytest.mark.parametrize("form", ["NFC", "NFD"])
@pytest.mark.parametrize(
    ("password", "is_enough"),
    [
        ("蓝猫在屋顶吃面条", True),
        ("파란고양이국수먹다", True),
        ("あおいねこがやねでそばをたべる", True),
        ("синий паром под мостом", True),
        ("μπλε καράβι στη στέγη", True),
        ("قطة زرقاء فوق السطح", True),
        ("नीली बिल्ली छत पर", True),
        ("Grüße vom Fährmann", True),
        ("пароль123", False),
        ("Привет2024", False),
        ("ялюблютебя", False),
        ("κωδικός123", False),
        ("סיסמה12345", False),
        ("पासवर्ड123", False),
        ("我爱你12345", False),
        ("我爱你我爱你我爱你", False),
        ("비밀번호1234", False),
        ("ｐａｓｓｗｏｒｄ１２", False),
    ],
)
def test_each_script_is_rated_by_its_own_letters(password, is_enough, form):
    found = rate(unicodedata.normalize(form, password))
    assert (found.enough, bool(found.advice)) == (is_enough, not is_enough)


def test_every_password_on_the_list_of_the_core_gets_the_lowest_score():
    listed = Path(__file__).parents[3] / "clients/core/src/common-passwords.txt"
    lines = (line for line in listed.read_text().splitlines() if not line.startswith("#"))
    passwords = " ".join(lines).split()
    assert all(map(is_weak_password, passwords))
    assert {rate(each).score for each in passwords if len(each) >= 8} == {0}


@pytest.mark.parametrize("password", [GOOD, "7391", b"\xff\xfe\x80\x81", "x" * 5000])
def test_nothing_else_counts_as_refused_for_its_weakness(password):
    assert not is_weak_password(password)


def test_personal_details_of_the_owner_weaken_a_password():
    assert (
        rate("marguerite-yourcenar").score
        > rate("marguerite-yourcenar", ["Marguerite", "yourcenar"]).score
    )


def test_a_weak_password_gets_advice_and_a_strong_one_does_not():
    assert rate("password").advice[0] == "This is a top-10 common password."
    assert all(sentence.endswith(".") for sentence in rate("abcabcabc").advice)
    good = rate(GOOD)
    assert (good.advice, good.word, good.enough) == ((), "strong", True)
    assert good.crack_time == "centuries"


@pytest.mark.parametrize(
    ("password", "says"),
    [
        ("", "too short"),
        ("x9$Kq2!", "at least 8 characters"),
        ("ééééééé", "at least 8 characters"),
        ("iloveyou2", "too easy to guess"),
    ],
)
def test_a_bad_password_is_refused(password, says):
    with pytest.raises(WeakPassword, match=says) as caught:
        require(password)
    assert caught.value.score == rate(password).score
    assert caught.value.advice == rate(password).advice


def test_a_good_password_passes_and_its_strength_is_reported():
    assert require(GOOD, ["alice"]).score == 4


@pytest.mark.parametrize("password", ["hunter2hunter2", "zq-canary-7", "Canary"])
def test_neither_refusal_nor_rating_repeats_the_password(password):
    said = repr(rate(password))
    try:
        require(password)
    except WeakPassword as refusal:
        said += str(refusal) + repr(refusal) + repr(vars(refusal))
    assert password.lower() not in said.lower()


@pytest.mark.parametrize(
    "password", ["aA1" * 40_000, "4@8({[<6|" * 1000, "\ud800" * 300, "19" * 100_000, "é" * 50_000]
)
def test_very_long_and_odd_passwords_are_rated_quickly(password):
    rate("the word lists are loaded")
    before = time.process_time()
    rate(password, [password] * 1000)
    assert time.process_time() - before < 5
