"""What the SDK does when nodes ask for a new sign-in, or cannot check a token."""

import pytest

from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import problem
from quorumvault import SignInRequired, Unavailable
from quorumvault_cli.backup import errors
from tests.support.sdk.client import Client
from tests.support.sdk.rust_core import PythonCore

KEY = b"k" * 32


@pytest.fixture
def phone(tmp_path):
    made = Client(HonestVault(), tmp_path / "state.json")
    made.register()
    return made


def refuse(phone, when):
    phone.vault.interfere = lambda call, answer: (
        problem(401, "sign-in-required") if when(call) else answer()
    )


def test_the_refusal_costs_no_guess_and_the_call_can_be_continued(phone):
    refuse(phone, lambda call: call.step == "attempt")
    with pytest.raises(SignInRequired, match="because sign-in-required") as raised:
        phone.recover()
    assert errors.message(raised.value).endswith("No guess was counted.")
    assert errors.exit_code(raised.value) == 6
    phone.vault.interfere = None
    assert (phone.recover(), phone.pauses) == (KEY, [])


def test_one_node_with_a_wrong_clock_is_not_believed(phone):
    refuse(phone, lambda call: call.node == 1 and call.step != "vault")
    phone.register()
    assert phone.recover() == KEY


def test_the_second_unicode_form_resumes_without_another_guess_for_the_first(phone):
    vault = phone.vault
    PythonCore(phone).register("cafe\u0301".encode(), KEY, "any")  # as 0.1.0 did
    refuse(phone, lambda call: call.step == "attempt" and len(vault.evaluated) == 2)
    with pytest.raises(SignInRequired, match="only the other form") as raised:
        phone.recover("caf\u00e9")
    assert raised.value.charged == "yes"
    vault.interfere = None
    assert phone.recover("caf\u00e9") == KEY
    assert len({attempt for attempt, *_ in vault.evaluated}) == 2


@pytest.mark.parametrize(
    ("code", "begins", "advises_another_try"),
    [
        ("busy", "the vault could not answer in time", True),
        ("no-quorum", "the vault is down", True),
        ("issuer-unavailable", "the vault cannot check the token", False),
    ],
)
def test_only_the_nodes_say_whether_an_issuer_is_worth_another_try(
    phone, code, begins, advises_another_try
):
    phone.vault.interfere = lambda call, answer: (
        answer() if call.step == "vault" else problem(503, code, retry_after=300)
    )
    with pytest.raises(Unavailable) as raised:
        phone.recover()
    assert str(raised.value).startswith(begins)
    assert ("Try again" in str(raised.value)) == advises_another_try
