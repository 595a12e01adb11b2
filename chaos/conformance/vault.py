"""An honest vault of one account in memory, for tests of clients: the SDK and all others.

Five seats have real subset keys and evaluate with a threshold, and the product's own state machine
changes the records. There is no Raft: all five nodes share one log in memory. Registrations are not
encrypted, because there is no disk: `sealed` is the framed plaintext. With `interfere` a test can
change the traffic between the client and one node.
"""

from __future__ import annotations

import hashlib
import hmac
import itertools
import os
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qsl, urlsplit
from uuid import UUID

from chaos.conformance.wire import Call, Reply, ok, parse, problem
from cluster.state_machine.commands import (
    Activate,
    Charge,
    Delete,
    Expire,
    Hide,
    OutcomeStatus,
    Prove,
    Register,
    Undo,
)
from cluster.state_machine.record import HiddenRecord, Rules, apply, state_of
from cluster.state_machine.restore import restored
from cluster.state_machine.signatures import verified as is_signed
from cluster.types import EPOCH_SPAN
from node.problems import Code, Problem, malformed
from quorumvault_engines import _engines, identifiers
from quorumvault_engines.api import KSF, MOVED, SUITE
from quorumvault_engines.encoding import b64u_encode, enc

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.state_machine.commands import RecordCommand
    from cluster.state_machine.record import Record, Registration

CLUSTER: Final = UUID("00112233-4455-6677-8899-aabbccddeeff")
PREVIOUS_CLUSTER: Final = UUID("ffeeddcc-bbaa-9988-7766-554433221100")
SEATS: Final = (1, 2, 3, 4, 5)
THRESHOLD: Final = 3
SHARD: Final = 7
GUESSES_AFTER_RESTORE: Final = 3


@dataclass
class HonestVault:
    """Five nodes, whose ids are their seats.

    Attributes:
        tokens: the accepted tokens. If it is empty, every token is accepted.
        key_seed: the seed of the OPAQUE key pair and the seats' signing keys.
        replaced: by seat, the id that its node shows in `GET /v1/vault` instead.
        down, hsm_unavailable, bad_shares: nodes with that fault.
        old_nodes: nodes that leave `content` out of the answers to a PUT and an activation.
        unsigned: nodes of a release that does not sign its shares.
        two_step: nodes of a release that takes no `signature` in a PUT. `old_nodes` and
            `unsigned` nodes take none either.
        knows_pins: false for a release that refuses the parameter `pins`, as `old_nodes` do.
        without_undo: nodes of a release that refuses the option `final`, and hides no key.
        interfere: gets each valid call and a function that performs it; returns the reply, or None
            to close the connection.
        evaluated: attempt id, era and evaluation of each answered attempt.

    """

    limit: int = 10
    account: str = "alice"
    tokens: tuple[str, ...] = ()
    key_seed: bytes = field(default_factory=lambda: os.urandom(32))
    replaced: dict[int, int] = field(default_factory=dict)
    down: set[int] = field(default_factory=set)
    hsm_unavailable: set[int] = field(default_factory=set)
    bad_shares: set[int] = field(default_factory=set)
    interfere: Callable[[Call, Callable[[], Reply]], Reply | None] | None = None
    calls: list[Call] = field(default_factory=list)
    evaluated: list[tuple[bytes, int, bytes]] = field(default_factory=list)
    cluster_id: UUID = CLUSTER
    old_nodes: set[int] = field(default_factory=set)
    unsigned: set[int] = field(default_factory=set)
    two_step: set[int] = field(default_factory=set)
    knows_pins: bool = True
    ksf: str = KSF
    without_undo: set[int] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.rules = Rules(self.cluster_id, self.limit)
        sets = itertools.combinations(SEATS, len(SEATS) - THRESHOLD + 1)
        self.oprf = {bytes(seats): os.urandom(64) for seats in sets}
        self.ake_private, self.ake_public = _engines.opaque_derive_key_pair(self.key_seed)
        self.signing_seeds = {s: hashlib.sha256(self.key_seed + bytes([s])).digest() for s in SEATS}
        self.signing_keys = tuple(map(_engines.ed25519_public_key, self.signing_seeds.values()))
        self.record_id = identifiers.record_id(
            os.urandom(32), self.cluster_id, "demo", self.account
        )
        self.record: Record | None = None
        self.index = 0

    # ------------------------------------------------------------ the wire

    def serve(
        self, node: int, method: str, path: str, body: bytes | None, authorization: str = ""
    ) -> Reply | None:
        """Handle one call at one node; returns None if there is no answer."""
        if node in self.down:
            return None
        call = Call(node, method, path, {}, at_previous=self.cluster_id == PREVIOUS_CLUSTER)
        self.calls.append(call)
        try:
            parse(call, body or b"")
            self._check(call, authorization)
        except Problem as refusal:
            call.mistake = refusal.detail
            call.reply = Reply(refusal.status, refusal.body())
            return call.reply
        if call.pins is None or self._accepts_pins(call):
            interfere = self.interfere or (lambda _, answer: answer())
            call.reply = interfere(call, lambda: self._answer(call))
        else:
            call.step, call.reply = "pins", problem(400, "malformed")
        return call.reply

    def _accepts_pins(self, call: Call) -> bool:
        own = identifiers.pins_digest(self.cluster_id, SUITE, self.ksf, self.ake_public)
        return self.knows_pins and call.node not in self.old_nodes and call.pins == b64u_encode(own)

    def _check(self, call: Call, authorization: str) -> None:
        scheme, _, call.token = authorization.partition(" ")
        accepted = scheme.lower() == "bearer" and call.token in self.tokens
        if self.tokens and call.step != "vault" and not accepted:
            raise Problem(Code.TOKEN, "Authorization: must be `Bearer` and the token of the task")
        if call.step == "put":
            fields = call.body["era"], call.binary("request"), call.binary("proof_key")
            if identifiers.registration_id(self.record_id, *fields) != call.path_id:
                raise malformed("registration_id", "is not the id of era, request and proof_key")
            self._check_included_activation(call)
        if call.step == "proof" and self._attempt_id(call) != call.path_id:
            raise malformed("attempt_id", "is not the id of this ke1 for this account")

    def _can_activate(self, node: int) -> bool:
        return node not in self.two_step | self.old_nodes | self.unsigned

    def _check_included_activation(self, call: Call) -> None:
        if "signature" not in call.body:
            if call.body.get("confirm"):
                raise malformed("confirm", "needs a signature; leave it out")
            return
        if not self._can_activate(call.node):
            raise malformed("signature", "is not a field of this call; leave it out")
        if call.body["era"] % EPOCH_SPAN:
            raise malformed("signature", "is allowed only if the account never had a key")
        message = identifiers.activation_message(self.cluster_id, call.path_id)
        if not is_signed(call.binary("proof_key"), message, call.binary("signature")):
            raise Problem(Code.PROOF_REJECTED, "signature: does not verify under proof_key")

    def _attempt_id(self, call: Call) -> bytes:
        return identifiers.attempt_id(self.record_id, call.binary("ke1"))

    def _answer(self, call: Call) -> Reply:
        if len(SEATS) - len(self.down) < THRESHOLD and call.step != "vault":
            return problem(503, "no-quorum")
        handlers = {
            "vault": self._hello,
            "start": self.start,
            "put": self._put,
            "activation": self._activate,
            "attempt": self._attempt,
            "proof": self._proof,
            "record": self._look,
            "delete": self._delete,
        }
        return handlers[call.step](call)

    def receipt(self) -> dict[str, object]:
        """The receipt of an answer that is given now."""
        return {
            "cluster_id": str(self.cluster_id),
            "shard": SHARD,
            "index": self.index,
            "version": (self.record or self.rules.absent()).version,
            "restore_epoch": self.rules.epoch,
        }

    def commit(self, command: RecordCommand) -> Any:
        """Apply a command; returns the outcome, whose type depends on the command."""
        self.index += 1
        self.record, outcome = apply(self.rules, self.record, command)
        return outcome

    def expire(self) -> None:
        """End the grace period."""
        self.commit(Expire(self.record_id, self.era))

    def hide(self) -> None:
        """Delete the key, but keep it hidden in the record, so that `undo` can bring it back."""
        self.commit(Hide(self.record_id, self.era, 0))

    def undo(self) -> None:
        """Bring the hidden key back, if there is one."""
        if self.hidden:
            self.commit(Undo(self.record_id, self.era, self.hidden.registration_id))

    def restore(self, backed_up: Record | None) -> None:
        """Begin the vault's next life with the record of a backup."""
        self.rules = replace(self.rules, epoch=self.rules.epoch + 7)
        self.record = backed_up and restored(self.rules, GUESSES_AFTER_RESTORE, backed_up)
        self.index = self.rules.first_era

    @property
    def active(self) -> Registration | None:
        """The active registration."""
        return self.record.active if self.record else None

    @property
    def hidden(self) -> Registration | None:
        """The registration whose deletion can be undone."""
        return self.record.hidden.registration if isinstance(self.record, HiddenRecord) else None

    @property
    def era(self) -> int:
        """The era of the record."""
        return (self.record or self.rules.absent()).era

    # ------------------------------------------------------------ evaluation

    def _subsets(self, seat: int, rid: bytes) -> list[tuple[bytes, bytes]]:
        message = enc("oprf-subset", rid)
        return [
            (seats, hmac.digest(key, message, hashlib.sha512))
            for seats, key in self.oprf.items()
            if seat in seats
        ]

    def _givers(self, node: int, count: int) -> list[int]:
        up = [s for s in SEATS if s not in self.down | self.hsm_unavailable]
        return sorted(up, key=lambda seat: (seat - node) % 5)[:count]

    def evaluate(self, rid: bytes, element: bytes) -> bytes:
        """The correct evaluation for a registration, whatever faults the nodes have."""
        shares = [(seat, self._share(seat, rid, element)) for seat in SEATS[:THRESHOLD]]
        return _engines.threshold_combine(shares)

    def _share(self, seat: int, rid: bytes, element: bytes) -> bytes:
        subsets = self._subsets(seat, rid)
        return _engines.threshold_share(seat, len(SEATS), THRESHOLD, subsets, element)

    def signed_share(self, seat: int, rid: bytes, element: bytes) -> dict[str, bytes]:
        """The field `share` of a seat's answer to a start."""
        cluster_id, subsets = self.cluster_id.bytes, self._subsets(seat, rid)
        share, point, proof = _engines.threshold_share_proven(
            cluster_id, rid, seat, len(SEATS), THRESHOLD, subsets, element
        )
        message = _engines.signed_share_message(cluster_id, rid, seat, share)
        signature = _engines.ed25519_sign(self.signing_seeds[seat], message)
        return {"element": share, "point": point, "proof": proof, "signature": signature}

    def _evaluate(
        self, node: int, rid: bytes, element: bytes, *, verify: bool
    ) -> tuple[bytes, bool] | None:
        """Evaluate with the shares of this node and the next seats.

        Return the evaluation and whether further shares have verified it, or None if there are too
        few correct shares.
        """
        seats = self._givers(node, 5 if verify else 3)
        if len(seats) < THRESHOLD:
            return None
        shares = []
        for seat in seats:
            share = self._share(seat, rid, element)
            if seat in self.bad_shares:
                share = random_element()
            shares.append((seat, share))
        if verify and len(shares) > THRESHOLD:
            evaluation, _ = _engines.threshold_liars(THRESHOLD, shares)
            return None if evaluation is None else (evaluation, True)
        return _engines.threshold_combine(shares[:THRESHOLD]), False

    # ------------------------------------------------------------ the calls

    def _hello(self, call: Call) -> Reply:
        rows = [{"id": self.replaced.get(s, s), "seat": s, "dc": f"dc-{s}"} for s in SEATS]
        restore = {"epoch": self.rules.epoch, "guesses": GUESSES_AFTER_RESTORE}
        return ok(
            **({"restored": restore} if self.rules.epoch else {}),
            cluster_id=str(self.cluster_id),
            name="test",
            opaque_public_key=self.ake_public,
            suite=SUITE,
            ksf=self.ksf,
            limit=self.limit,
            node=self.replaced.get(call.node, call.node),
            nodes=rows,
        )

    def start(self, call: Call) -> Reply:
        """Answer `POST /v1/registrations`."""
        request = call.binary("request")
        proof_key = call.binary("proof_key")
        rid = identifiers.registration_id(self.record_id, self.era, request, proof_key)
        # The shares for a registration start have proofs.
        honest, self.bad_shares = self.bad_shares, set()
        made = self._evaluate(call.node, rid, request, verify=True)
        self.bad_shares = honest
        if made is None:
            return problem(503, "hsm-unavailable")
        evaluation, verified = made
        reply = ok(
            record_id=self.record_id,
            registration_id=rid,
            era=self.era,
            response=_engines.opaque_registration_response(evaluation, self.ake_public),
            verified=verified,
            **({"can_activate": True} if self._can_activate(call.node) else {}),
        )
        if call.node in self.unsigned:
            return reply
        return reply.but(share=self.signed_share(call.node, rid, request))

    def _put(self, call: Call) -> Reply:
        """Answer the PUT of a registration.

        A node that is only asked to confirm does not wait for the main request. If its request
        arrives first, it stores the registration itself.
        """
        if call.body.get("confirm") and self.active and self.active.registration_id == call.path_id:
            return self._stored(call, "active")
        sealed = b"".join(map(call.binary, ("record", "proof_box", "wrapped_key")))
        request, proof_key = call.binary("request"), call.binary("proof_key")
        outcome = self.commit(
            Register(self.record_id, call.body["era"], request, proof_key, sealed)
        )
        if outcome.status not in {OutcomeStatus.DONE, OutcomeStatus.SAME}:
            return problem(409, outcome.status.value)
        if "signature" in call.body:
            return self._activate(call)
        return self._stored(call, outcome.state)

    def _activate(self, call: Call) -> Reply:
        rid = call.path_id
        signature = call.binary("signature")
        outcome = self.commit(Activate(self.record_id, rid, signature))
        if outcome.status is OutcomeStatus.REJECTED:
            return problem(403, "proof-rejected")
        if outcome.status is OutcomeStatus.CONFLICT:
            return problem(409, "conflict")
        return self._stored(call, "active")

    def _stored(self, call: Call, state: str) -> Reply:
        """The answer to a PUT or an activation that has succeeded."""
        kept = getattr(self.record, state)
        described = self._described(call.node, kept)
        if call.node in self.old_nodes:
            described.pop("content", None)
        return ok(state=state, **described, receipt=self.receipt())

    def _attempt(self, call: Call) -> Reply:
        if len(self._givers(call.node, 3)) < THRESHOLD:
            return problem(503, "hsm-unavailable")
        ke1 = call.binary("ke1")
        attempt = identifiers.attempt_id(self.record_id, ke1)
        outcome = self.commit(Charge(self.record_id, self.era, attempt))
        refused = {
            OutcomeStatus.NOT_REGISTERED: (404, "not-registered"),
            OutcomeStatus.LOCKED: (423, "locked"),
            OutcomeStatus.EXHAUSTED: (423, "exhausted"),
            OutcomeStatus.SUPERSEDED: (409, "superseded"),
        }.get(outcome.status)
        if refused is not None:
            return problem(*refused)
        grant = outcome.grant
        record, proof_box, _ = open_sealed(grant.sealed)
        verify = bool(call.body.get("verify"))
        made = self._evaluate(call.node, grant.registration_id, ke1[:32], verify=verify)
        if made is None:
            return problem(503, "hsm-unavailable", "yes")
        self.evaluated.append((attempt, grant.era, made[0]))
        return ok(
            record_id=self.record_id,
            attempt_id=attempt,
            registration_id=grant.registration_id,
            era=grant.era,
            ke2=_engines.opaque_ke2(ke1, record, made[0], self.ake_private, self.ake_public),
            proof_box=proof_box,
            guesses_remaining=outcome.guesses_remaining,
            limit=self.limit,
            replayed=outcome.status is OutcomeStatus.REPLAYED,
            verified=made[1],
            receipt=self.receipt(),
        )

    def _proof(self, call: Call) -> Reply:
        attempt, active = call.path_id, self.active
        if active is None:
            return problem(409, "superseded")
        outcome = self.commit(
            Prove(
                self.record_id,
                active.registration_id,
                call.body["era"],
                attempt,
                call.binary("signature"),
            )
        )
        if outcome.status is OutcomeStatus.REJECTED:
            return problem(403, "proof-rejected")
        if outcome.grant is None:
            return problem(409, "superseded")
        return ok(
            wrapped_key=open_sealed(outcome.grant.sealed)[2],
            registration_id=outcome.grant.registration_id,
            receipt=self.receipt(),
        )

    def _look(self, call: Call) -> Reply:
        self.index += 1
        standing = state_of(self.record, self.limit)
        fields: dict[str, object] = {
            "state": standing.state.value,
            "era": self.era,
            "limit": self.limit,
            "record_id": self.record_id,
        }
        if standing.guesses_remaining is not None:
            fields["guesses_remaining"] = standing.guesses_remaining
        fields["pending"] = None
        if self.record and self.record.active:
            fields |= self._described(call.node, self.record.active)
        if self.record and self.record.pending:
            fields["pending"] = self._described(call.node, self.record.pending)
        return ok(**fields, receipt=self.receipt())

    def _described(self, node: int, registration: Registration) -> dict[str, str]:
        rid = registration.registration_id
        described = {"registration_id": b64u_encode(rid)}
        if node not in self.hsm_unavailable:
            kept = identifiers.content(rid, *open_sealed(registration.sealed))
            described["content"] = b64u_encode(kept)
        return described

    def _delete(self, call: Call) -> Reply:
        query = dict(parse_qsl(urlsplit(call.path).query))
        era, is_old = int(query["era"]), call.node in self.without_undo
        if query.get("final") not in ({None} if is_old else {None, "true", "false"}):
            return problem(400, "malformed")
        is_final = is_old or query.get("final") == "true" or query.get("reason") == MOVED
        command = Delete(self.record_id, era) if is_final else Hide(self.record_id, era, 0)
        outcome = self.commit(command)
        if outcome.status is OutcomeStatus.STALE:
            return problem(409, "stale")
        return ok(state="none", receipt=self.receipt())


def random_element() -> bytes:
    """Return a valid but random group element, to stand for a wrong evaluation."""
    return _engines.opaque_registration_start(os.urandom(8))[1]


def open_sealed(sealed: bytes) -> tuple[bytes, bytes, bytes]:
    """The record, the proof box and the wrapped key of a registration."""
    return sealed[:192], sealed[192:253], sealed[253:]
