"""Servers with two seats and the CA's key never get a record that they can test passwords against.

Both clients register over real TLS. Each attack also runs against a client without signing keys,
whose record the stand-ins must be able to open. That shows that the attack and the judge work.
"""

from __future__ import annotations

import itertools
import os
from dataclasses import replace
from functools import partial
from uuid import uuid4

import pytest

from chaos.conformance.listeners import Listeners
from chaos.conformance.vault import SEATS, HonestVault
from cluster.transport.certificates import create_authority
from quorumvault import Endpoint, errors
from quorumvault_engines._engines import ed25519_public_key, threshold_combine
from tests.support.engines.sodium_client import add
from tests.support.sdk.client import Client
from tests.support.sdk.served_vault import KEY, open_vault, skip_pauses
from tests.support.sdk.two_seats import (
    GENERATOR,
    ORDER,
    TwoSeats,
    polynomial,
    random_scalar,
    times,
    vault_with_derived_seeds,
    weight,
)

pytestmark = pytest.mark.slow

PASSWORD = b"right"
PAIRS = list(itertools.combinations(SEATS, 2))


def others(*seats):
    return tuple(seat for seat in SEATS if seat not in seats)


@pytest.fixture(scope="module")
def listeners(tmp_path_factory):
    made = Listeners(HonestVault(), tmp_path_factory.mktemp("ca"), create_authority("stand-ins"))
    try:
        made.start()
        yield made
    finally:
        made.stop()


class Trial:
    """Registrations at the stand-ins.

    Attributes:
        certified: the seat in each node's certificate, or None.
        bare_urls: the client gets no node and seat with a URL.

    """

    def __init__(self, listeners: Listeners) -> None:
        self.listeners, self.bare_urls = listeners, False
        self.certify({seat: seat for seat in SEATS})

    def certify(self, seats: dict[int, int | None]) -> None:
        self.certified = seats
        for node, seat in seats.items():
            self.listeners.certify(node, seat=seat)

    def register(self, pair, plan, nodes=SEATS, *, has_keys=True):
        """Returns the stand-ins, and the client's error if it has one."""
        vault = vault_with_derived_seeds()
        stand_ins = self.listeners.vault = TwoSeats(vault, pair, plan)
        stand_ins.seat_of = {node: seat for node, seat in self.certified.items() if seat}
        try:
            self._call(Client(vault, None, nodes=tuple(nodes), has_keys=has_keys))
        except errors.VaultError as error:
            return stand_ins, error
        finally:
            self.listeners.disconnect()
        return stand_ins, None

    def _call(self, phone: Client) -> None:
        urls = self.listeners.urls
        with open_vault(
            self.listeners,
            endpoints=[urls[n] if self.bare_urls else Endpoint(urls[n], n, n) for n in phone.nodes],
            cluster_id=phone.vault.cluster_id,
            opaque_public_key=phone.vault.ake_public,
            signing_keys=phone.signing_keys(),
        ) as vault:
            vault.register(PASSWORD, backup_key=KEY, replace=True)

    def refuses(self, pair, plan, nodes=SEATS, *, says: str) -> None:
        stand_ins, error = self.register(pair, plan, nodes)
        assert not stand_ins.can_open(PASSWORD)
        assert not stand_ins.records
        assert isinstance(error, errors.Tampered)
        assert says in str(error)

    def falls_without_keys(self, pair, plan, nodes=SEATS) -> None:
        stand_ins, error = self.register(pair, plan, nodes, has_keys=False)
        assert error is None
        assert stand_ins.can_open(PASSWORD)
        assert not stand_ins.can_open(b"wrong")


@pytest.fixture
def trial(listeners, monkeypatch):
    skip_pauses(monkeypatch)
    return Trial(listeners)


# ---------------------------------------------------------------- registrations that succeed


def shifted(by: int, stand_ins, start):
    """The two seats add to their shares what moves the key of their trio with one honest seat."""
    third = stand_ins.honest[0]
    evaluation = stand_ins.true_evaluation(start)
    shares = {seat: stand_ins.true_share(seat, start) for seat in stand_ins.honest}
    for seat in stand_ins.pair:
        scalar = stand_ins.known_part(seat, start) + by * (third - seat) * pow(third, -1, ORDER)
        shares[seat] = stand_ins.own_share(seat, scalar, start)
    if by:
        stand_ins.evaluate(stand_ins.known_part(0, start) + by, start)
        evaluation = add(evaluation, times(by, start.request))
    return evaluation, shares


@pytest.mark.sample(2)
@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_a_record_that_the_client_does_send_cannot_be_opened(trial, pair):
    for by in (0, random_scalar()):
        stand_ins, error = trial.register(pair, partial(shifted, by), (*pair, others(*pair)[0]))
        assert error is None
        assert stand_ins.records
        assert not stand_ins.can_open(PASSWORD)


# ---------------------------------------------------------------- posing as other seats


def own_key(pose, stand_ins, start):
    """All shares lie on a polynomial of their own. `pose` makes the share of an honest seat."""
    key, slope = random_scalar(), random_scalar()
    shares = {seat: stand_ins.own_share(seat, key + slope * seat, start) for seat in SEATS}
    for seat in stand_ins.honest:
        shares[seat] = pose(stand_ins, start, seat, shares[seat])
    return stand_ins.evaluate(key, start), {seat: s for seat, s in shares.items() if s}


def signed_by_their_seat(stand_ins, start, seat, share):
    return stand_ins.signed(seat, share, start, signer=stand_ins.pair[0])


def with_the_true_signature(stand_ins, start, seat, share):
    return share | {"signature": stand_ins.true_share(seat, start)["signature"]}


POSES = {
    "no share": (lambda *_: None, "no signed share"),
    "seed from five of six keys": (lambda _s, _start, _seat, share: share, "does not verify"),
    "signed by their seat": (signed_by_their_seat, "does not verify"),
    "true signature": (with_the_true_signature, "does not verify"),
    "true share": (lambda s, start, seat, _: s.true_share(seat, start), "do not combine"),
}


@pytest.mark.sample(4)
@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_two_seats_cannot_pose_as_any_third(trial, pair):
    plan = partial(own_key, signed_by_their_seat)
    for third in others(*pair):
        trial.refuses(pair, plan, (*pair, third), says=f"key of seat {third} does not verify")


@pytest.mark.sample(len(POSES))
@pytest.mark.parametrize(("pair", "pose"), list(itertools.product(PAIRS, POSES)), ids=str)
def test_two_seats_cannot_pose_as_all_others(trial, pair, pose):
    plan = partial(own_key, POSES[pose][0])
    trial.refuses(pair, plan, says=POSES[pose][1])
    trial.falls_without_keys(pair, plan)


# ---------------------------------------------------------------- secret parts that cancel


def cancels(pair, posed) -> bool:
    """Whether the other two honest seats add nothing secret to the combination of all three."""
    honest = others(*pair)
    parts = (weight(seat, honest) * polynomial(honest, seat) for seat in others(*pair, posed))
    return sum(parts) % ORDER == 0


TRAPS = [(pair, posed) for pair in PAIRS for posed in others(*pair) if cancels(pair, posed)]


def cancelling(posed, stand_ins, start):
    """Two true shares and one of their own combine to a key that the stand-ins know."""
    three = stand_ins.honest
    scalars = {seat: stand_ins.known_part(seat, start) for seat in SEATS} | {posed: random_scalar()}
    shares = {seat: stand_ins.own_share(seat, scalar, start) for seat, scalar in scalars.items()}
    shares |= {seat: stand_ins.true_share(seat, start) for seat in three if seat != posed}
    stand_ins.evaluate(sum(weight(seat, three) * scalars[seat] for seat in three), start)
    return threshold_combine([(seat, shares[seat]["element"]) for seat in three]), shares


def test_the_traps_include_that_of_the_specification():
    assert ((1, 4), 5) in TRAPS


@pytest.mark.sample(2)
@pytest.mark.parametrize(("pair", "posed"), TRAPS, ids=str)
def test_two_honest_shares_whose_secret_parts_cancel_are_not_enough(trial, pair, posed):
    plan = partial(cancelling, posed)
    trial.refuses(pair, plan, says="do not combine")
    trial.falls_without_keys(pair, plan)


# ---------------------------------------------------------------- a share made from honest ones


def computed(three, proof_of, stand_ins, start):
    """The first of three seats signs the share that makes their combination a known key."""
    liar, *rest = three
    key, shares = random_scalar(), {seat: stand_ins.true_share(seat, start) for seat in rest}

    def solve(field: str, base: bytes) -> bytes:
        total = times(key, base)
        for seat in rest:
            total = add(total, times(-weight(seat, three), shares[seat][field]))
        return times(pow(weight(liar, three), -1, ORDER), total)

    solved = {"element": solve("element", start.request), "point": solve("point", GENERATOR)}
    unrelated = stand_ins.proven(liar, random_scalar(), start)
    share = {
        "the honest share": shares[rest[-1]] | solved,
        "another scalar": unrelated | solved,
        "another point": unrelated | {"element": solved["element"]},
        "zeros": solved | {"proof": bytes(64)},
    }[proof_of]
    shares[liar] = stand_ins.signed(liar, share, start)
    evaluation = stand_ins.evaluate(key, start)
    assert threshold_combine([(seat, shares[seat]["element"]) for seat in three]) == evaluation
    return evaluation, shares


PROOFS = ["the honest share", "another scalar", "another point", "zeros"]


@pytest.mark.sample(len(PROOFS))
@pytest.mark.parametrize(("pair", "proof_of"), list(itertools.product(PAIRS, PROOFS)), ids=str)
def test_a_share_that_was_computed_from_honest_ones_is_not_counted(trial, pair, proof_of):
    honest = others(*pair)
    for three in ((*pair, honest[0]), (pair[1], *honest[1:])):
        plan = partial(computed, three, proof_of)
        trial.refuses(pair, plan, three, says=f"share of seat {three[0]} with a wrong proof")
    trial.falls_without_keys(pair, plan, three)


# ---------------------------------------------------------------- true shares of another call

OTHER_STARTS = {
    "proof key": lambda start: replace(start, proof_key=ed25519_public_key(os.urandom(32))),
    "account": lambda start: replace(start, record_id=os.urandom(32)),
    "era": lambda start: replace(start, era=start.era + 1),
    "request": lambda start: replace(start, request=times(2, start.request)),
    "cluster": lambda start: start,
}


def of_another_call(differs, stand_ins, start):
    """The honest seats' shares are true, but of a registration whose key the stand-ins can use."""
    other = OTHER_STARTS[differs](start)
    cluster_id = uuid4() if differs == "cluster" else None
    shares = {seat: stand_ins.true_share(seat, other, cluster_id=cluster_id) for seat in SEATS}
    factor = 2 if differs == "request" else 1
    for seat in stand_ins.pair:
        shares[seat] = stand_ins.own_share(seat, factor * stand_ins.known_part(seat, other), start)
    stand_ins.take_over(other)
    evaluate = stand_ins.evaluators[-1]
    stand_ins.evaluators.append(lambda element: evaluate(times(factor, element)))
    return stand_ins.true_evaluation(other), shares


@pytest.mark.sample(len(OTHER_STARTS))
@pytest.mark.parametrize(("pair", "differs"), list(itertools.product(PAIRS, OTHER_STARTS)), ids=str)
def test_true_shares_of_another_call_are_not_counted(trial, pair, differs):
    plan = partial(of_another_call, differs)
    trial.refuses(pair, plan, says=f"key of seat {others(*pair)[0]} does not verify")
    trial.falls_without_keys(pair, plan)


# ---------------------------------------------------------------- one seat under two names


def twice(second_name, stand_ins, start):
    """A third address gives the first seat's share again. All shares equal the evaluation."""
    key = random_scalar()
    shares = {seat: stand_ins.own_share(seat, key, start) for seat in stand_ins.pair}
    return stand_ins.evaluate(key, start), shares | {second_name: shares[stand_ins.pair[0]]}


@pytest.mark.sample(3)
@pytest.mark.parametrize("certified", ["the true seat", "no seat", "their seat"])
@pytest.mark.parametrize("bare_urls", [False, True], ids=["pinned", "bare"])
def test_one_seat_counts_once_under_two_names(trial, certified, bare_urls):
    three, trial.bare_urls = (2, 4, 5), bare_urls
    seat = {"the true seat": 5, "no seat": None, "their seat": 2}[certified]
    trial.certify({2: 2, 4: 4, 5: seat})
    stand_ins, error = trial.register((2, 4), partial(twice, 5), three)
    assert not stand_ins.records
    assert isinstance(error, errors.Tampered | errors.Refused)
    if certified != "their seat":
        trial.falls_without_keys((2, 4), partial(twice, 5), three)
