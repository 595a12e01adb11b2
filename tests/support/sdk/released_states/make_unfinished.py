"""Writes the states that a release's two clients leave when a call does not finish.

    make -C RELEASE_CHECKOUT/clients WASM_PROFILE=quick build-jni
    cd tests/support/sdk/released_states
    RELEASE_CHECKOUT/.venv/bin/python -I make_unfinished.py RELEASE

It imports that release's modules. The clients run in virtual time and without Argon2id, so only
the `Client` of the tests can continue these states. The keys are for tests.

Only the file of 0.5.0 has attempts whose era a second node disputed. Later clients save none.
The files before 0.7.0 lack the case `tried`.
"""

from __future__ import annotations

import contextlib
import copy
import itertools
import json
import sys
import tempfile
from functools import partial
from pathlib import Path

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from chaos.conformance.wire import problem
from cluster.state_machine.record import encode_record
from quorumvault import SignInRequired, Superseded, WrongPassword
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.recoveries import unopenable
from tests.support.sdk.rust_core import RustCore

VAULTS = {"vault": HonestVault(), "previous": HonestVault(cluster_id=PREVIOUS_CLUSTER)}
"""Every case begins with copies of these vaults, so that their keys are stored only once."""


def kill_at(vault: HonestVault, step: str, call, *, arrives: bool) -> None:
    def kill(request, answer):
        if request.step != step:
            return answer()
        if arrives:
            answer()
        raise Killed

    vault.interfere = kill
    try:
        call()
    except Killed:
        vault.interfere = None
    else:
        raise AssertionError(f"the call has no step {step}")


def leave_guesses(vault: HonestVault, count: int) -> None:
    Client(vault, None).register()
    for _ in range(vault.limit - count):
        with contextlib.suppress(WrongPassword):
            Client(vault, None).recover(b"wrong")


def sign_false_era(phone: Client, vault: HonestVault, *, is_told: bool = True) -> None:
    """The node that answers the attempt names a future era, so the vault will refuse the proof."""

    def lie(call, answer):
        if call.step == "proof" and not is_told:
            raise Killed
        return answer().but(era=vault.era + 5) if call.step == "attempt" else answer()

    vault.interfere = lie
    with contextlib.suppress(Superseded if is_told else Killed):
        phone.recover()
    vault.interfere = None


def signed(phone: Client, *, arrives: bool) -> None:
    leave_guesses(phone.vault, 1)
    kill_at(phone.vault, "proof", phone.recover, arrives=arrives)


def signed_falsely(phone: Client) -> None:
    leave_guesses(phone.vault, 1)
    sign_false_era(phone, phone.vault, is_told=False)


def superseded(phone: Client, times: int = 1) -> None:
    leave_guesses(phone.vault, 1)
    for _ in range(times):
        sign_false_era(phone, phone.vault)


def superseded_earlier(phone: Client) -> None:
    leave_guesses(phone.vault, 2)
    sign_false_era(phone, phone.vault)
    kill_at(phone.vault, "attempt", partial(phone.recover, b"a typo"), arrives=True)


def superseded_at_previous(phone: Client) -> None:
    phone.previous = copy.deepcopy(VAULTS["previous"])
    leave_guesses(phone.previous, 1)
    sign_false_era(phone, phone.previous)


def tried(phone: Client) -> None:
    """Node 1 uses its try for a password of its own, and the others ask for a new sign-in."""

    def refuse(call, answer):
        if call.step != "attempt":
            return answer()
        return unopenable(answer) if call.node == 1 else problem(401, "sign-in-required")

    Client(phone.vault, None).register()
    phone.vault.interfere = refuse
    with contextlib.suppress(SignInRequired):
        phone.recover()


def first_registration(phone: Client, *, arrives: bool) -> None:
    kill_at(phone.vault, "put", partial(phone.register, b"new"), arrives=arrives)


def password_change(phone: Client, step: str) -> None:
    phone.register()
    kill_at(phone.vault, step, partial(phone.change_password, b"right", b"new"), arrives=True)


def abandoned(phone: Client, begin) -> None:
    begin(phone)
    assert phone.abandon()


def move(phone: Client, role: str, step: str) -> None:
    phone.previous = copy.deepcopy(VAULTS["previous"])
    Client(phone.previous, phone.path).register()
    kill_at(getattr(phone, role), step, phone.recover, arrives=False)


def replacement_of_previous(phone: Client) -> None:
    phone.previous = copy.deepcopy(VAULTS["previous"])
    Client(phone.previous, None).register()
    first_registration(phone, arrives=False)


def recovered(phone: Client) -> None:
    """The key of another device is recovered, and has not been given a new password yet."""
    Client(phone.vault, None).register()
    phone.recover()


CASES = {
    "signed": partial(signed, arrives=False),
    "signed-and-applied": partial(signed, arrives=True),
    "signed-falsely": signed_falsely,
    "superseded": superseded,
    "superseded-twice": partial(superseded, times=2),
    "superseded-earlier": superseded_earlier,
    "superseded-at-previous": superseded_at_previous,
    "tried": tried,
    "registration-unsent": partial(first_registration, arrives=False),
    "registration-sent": partial(first_registration, arrives=True),
    "change-stored": partial(password_change, step="put"),
    "change-activated": partial(password_change, step="activation"),
    "abandoned-without-receipt": partial(
        abandoned, begin=partial(first_registration, arrives=True)
    ),
    "abandoned-with-receipt": partial(abandoned, begin=partial(password_change, step="activation")),
    "move-before-put": partial(move, role="vault", step="put"),
    "move-before-activation": partial(move, role="vault", step="activation"),
    "move-before-deletion": partial(move, role="previous", step="delete"),
    "replacement-of-previous": replacement_of_previous,
    "recovered": recovered,
}


def keys_of(vault: HonestVault) -> dict:
    return {
        "cluster_id": str(vault.cluster_id),
        "key_seed": vault.key_seed.hex(),
        "oprf": {seats.hex(): key.hex() for seats, key in vault.oprf.items()},
        "record_id": vault.record_id.hex(),
    }


def record_of(vault: HonestVault) -> dict:
    return {"record": vault.record and encode_record(vault.record).hex(), "index": vault.index}


def main(release: str, folder: Path) -> None:
    writers, states = {"python": Client.implementation, "core": RustCore}, {}
    for writer, case in itertools.product(writers, CASES):
        Client.implementation = writers[writer]
        phone = Client(copy.deepcopy(VAULTS["vault"]), folder / f"{writer}-{case}")
        CASES[case](phone)
        records = {role: record_of(vault) for role in VAULTS if (vault := getattr(phone, role))}
        states[f"{writer}-{case}"] = {"state": phone.path.read_text(), "records": records}
    made = {"keys": {role: keys_of(vault) for role, vault in VAULTS.items()}, "states": states}
    with Path(__file__).with_name(f"{release}-unfinished.json").open("x") as file:
        file.write(json.dumps(made, indent=1) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(sys.argv[1], Path(temporary))
