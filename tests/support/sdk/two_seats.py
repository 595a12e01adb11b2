"""Stand-in servers that hold two seats and the CA's key, and answer at the addresses of all nodes.

They make their own shares, proofs and signatures from crypto.md and with libsodium, so they share
no mistake with the product. A *start* is the first request of a registration. They get true signed
shares by passing a start on to an honest seat.
"""

from __future__ import annotations

import copy
import hashlib
import hmac
import json
import math
import secrets
from dataclasses import dataclass
from functools import partial

from nacl.signing import SigningKey

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import ok
from hsm import prf
from hsm.key_names import oprf_name
from quorumvault_engines._engines import ed25519_public_key
from quorumvault_engines.encoding import b64u_decode, b64u_encode, enc
from quorumvault_engines.identifiers import registration_id
from tests.support.engines import sodium_client as sodium

ORDER = 2**252 + 27742317777372353535851937790883648493
GENERATOR = sodium.multiply_base((1).to_bytes(32, "little"))


def random_scalar() -> int:
    return 1 + secrets.randbelow(ORDER - 1)


def scalar_bytes(scalar: int) -> bytes:
    return (scalar % ORDER).to_bytes(32, "little")


def times(scalar: int, element: bytes) -> bytes:
    return sodium.multiply(scalar_bytes(scalar), element)


def weight(seat: int, three) -> int:
    """The Lagrange coefficient of a seat's share in the combination of these three."""
    return math.prod(m * pow(m - seat, -1, ORDER) for m in three if m != seat) % ORDER


def polynomial(members, seat: int) -> int:
    """Evaluate the polynomial f_A of crypto.md at a seat, where A is the set of `members`."""
    return math.prod((i - seat) * pow(i, -1, ORDER) for i in SEATS if i not in members) % ORDER


def vault_with_derived_seeds() -> HonestVault:
    """An honest vault whose seats derive their signing keys as a node does."""
    vault = HonestVault()
    keys = {oprf_name(members): key for members, key in vault.oprf.items()}
    vault.signing_seeds = {
        seat: prf.signing_seed(lambda name, message: prf.prf(keys[name], message), seat, 5, 3)
        for seat in SEATS
    }
    vault.signing_keys = tuple(map(ed25519_public_key, vault.signing_seeds.values()))
    return vault


@dataclass(frozen=True)
class Start:
    """The values in a registration's first request from which its id is computed."""

    record_id: bytes
    era: int
    request: bytes
    proof_key: bytes

    @property
    def id(self) -> bytes:
        return registration_id(self.record_id, self.era, self.request, self.proof_key)


class TwoSeats:
    """Answers each start as `plan` says, and passes all other requests on to the vault.

    `plan(stand_ins, start)` returns the evaluation, and the field `share` for each seat's address.

    Attributes:
        evaluators: one function for each OPRF key with which the stand-ins can evaluate.
        records: the OPAQUE records that the client has sent.
        seat_of: the seats that `GET /v1/vault` names instead of the true ones, by node.

    """

    def __init__(self, vault: HonestVault, pair, plan) -> None:
        self.cluster_id, self.pair = vault.cluster_id, tuple(pair)
        self.honest = tuple(seat for seat in SEATS if seat not in pair)
        self.evaluators, self.records, self.seat_of = [], set(), {}
        self._vault, self._plan, self._planned = vault, plan, {}
        self._keys = {members: key for members, key in vault.oprf.items() if {*members} & {*pair}}

    # ------------------------------------------------------------ what they can compute

    def known_part(self, seat: int, start: Start) -> int:
        """Return the part of a seat's key share that the stand-ins know.

        With `seat` 0, return the known part of the whole OPRF key.
        """
        message = enc("oprf-subset", start.id)
        return sum(
            polynomial(members, seat)
            * int.from_bytes(hmac.digest(key, message, "sha512"), "little")
            for members, key in self._keys.items()
        )

    def evaluate(self, key: int, start: Start) -> bytes:
        """Evaluate under a key that the stand-ins know. `can_open` will try that key."""
        self.evaluators.append(partial(times, key))
        return times(key, start.request)

    def proven(self, seat: int, scalar: int, start: Start) -> dict[str, bytes]:
        """A share with a correct proof, and without a signature."""
        element, point = times(scalar, start.request), times(scalar, GENERATOR)
        nonce = random_scalar()
        fields = start.request, point, element, times(nonce, GENERATOR), times(nonce, start.request)
        text = enc("dleq", self.cluster_id.bytes, start.id, bytes([seat]), *fields)
        challenge = int.from_bytes(hashlib.sha512(text).digest(), "little")
        proof = scalar_bytes(challenge) + scalar_bytes(nonce + challenge * scalar)
        return {"element": element, "point": point, "proof": proof}

    def signed(self, seat: int, share: dict, start: Start, *, signer: int = 0) -> dict[str, bytes]:
        """Sign a share in the name of `seat`.

        The signature is wrong for an honest signer, because the stand-ins know only five of the six
        parts of its signing seed.
        """
        signer = signer or seat
        parts = [
            hmac.digest(key, enc("seat-signing", bytes([signer])), "sha512")
            for members, key in sorted(self._keys.items())
            if signer in members
        ]
        seed = hashlib.sha256(enc("seat-signing-seed", *parts)).digest()
        text = enc("start-share", self.cluster_id.bytes, start.id, bytes([seat]), share["element"])
        return share | {"signature": SigningKey(seed).sign(text).signature}

    def own_share(self, seat: int, scalar: int, start: Start) -> dict[str, bytes]:
        return self.signed(seat, self.proven(seat, scalar, start), start)

    # ------------------------------------------------------------ what the honest seats give them

    def true_share(self, seat: int, start: Start, *, cluster_id=None) -> dict[str, bytes]:
        """Return a seat's genuine signed share.

        If `cluster_id` is given, the share comes from another vault that has the same keys.
        """
        vault = copy.copy(self._vault)
        vault.cluster_id = cluster_id or vault.cluster_id
        return vault.signed_share(seat, start.id, start.request)

    def true_evaluation(self, start: Start) -> bytes:
        return self._vault.evaluate(start.id, start.request)

    def take_over(self, start: Start) -> None:
        """Let the stand-ins evaluate under a registration's true key, as its owner can."""
        self.evaluators.append(partial(self._vault.evaluate, start.id))

    # ------------------------------------------------------------ the servers

    def serve(self, node: int, method: str, path: str, body: bytes, authorization: str):
        if (method, path.partition("?")[0]) == ("POST", "/v1/registrations"):
            return self._start(node, json.loads(body))
        if method == "PUT":
            self.records.add(b64u_decode(json.loads(body)["record"]))
        reply = self._vault.serve(node, method, path, body, authorization)
        if path != "/v1/vault":
            return reply
        rows = reply.json()["nodes"]
        return reply.but(nodes=[r | {"seat": self.seat_of.get(r["id"], r["seat"])} for r in rows])

    def _start(self, node: int, body: dict):
        request, proof_key = b64u_decode(body["request"]), b64u_decode(body["proof_key"])
        start = Start(self._vault.record_id, self._vault.era, request, proof_key)
        if start not in self._planned:
            self.evaluate(self.known_part(0, start), start)
            self._planned[start] = self._plan(self, start)
        evaluation, shares = self._planned[start]
        return ok(
            record_id=start.record_id,
            registration_id=start.id,
            era=start.era,
            response=b64u_encode(evaluation + self._vault.ake_public),
            verified=True,
            **({"share": shares[node]} if node in shares else {}),
        )

    def can_open(self, password: bytes) -> bool:
        """Whether the stand-ins can rebuild a client's record from the password and their keys."""
        state, request = sodium.registration_start(password)
        return any(
            sodium.registration_finish(
                state,
                password,
                evaluate(request) + self._vault.ake_public,
                ksf=sodium.identity_ksf,
                envelope_nonce=record[96:128],
            ).record
            == record
            for record in self.records
            for evaluate in self.evaluators
        )
