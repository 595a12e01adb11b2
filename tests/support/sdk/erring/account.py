"""The record of one account in one vault: its receipts, its status and its deletion."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Any
from uuid import UUID

from cluster.types import EPOCH_SPAN
from quorumvault_engines.api import KSF, SUITE
from tests.support.sdk.erring.nodes import Json, Nodes, Stop

if TYPE_CHECKING:
    from collections.abc import Collection


@dataclass
class Attempt:
    """A guess that may have been counted.

    Attributes:
        tried: the nodes whose answer has not opened.
        signed_for: the nodes for whose answer a proof was signed.

    """

    secret: bytes
    ke1: bytes
    tried: set[int] = field(default_factory=set)
    signed_for: set[int] = field(default_factory=set)


@dataclass
class Proof:
    password: bytes
    path: str
    body: Json
    export_key: bytes
    registration_id: bytes
    was_refused: bool = False


@dataclass
class Registration:
    id: str
    path: str
    body: Json
    signature: bytes
    content: str


@dataclass
class State:
    """What the device keeps of one vault.

    Attributes:
        receipt: the restore epoch and the version of the newest one.
        own: the id of the registration that this device has made or recovered.
        attempts: by password.

    """

    receipt: tuple[int, int] | None = None
    own: str | None = None
    attempts: dict[bytes, Attempt] = field(default_factory=dict)
    proof: Proof | None = None
    registration: Registration | None = None


def was_used(era: int) -> bool:
    return era % EPOCH_SPAN > 0


class Account:
    """Used for one task."""

    def __init__(self, nodes: Nodes, state: State, *, saves_fail: bool) -> None:
        self.nodes, self.state, self.errs = nodes, state, nodes.errs
        self.cluster_id = UUID(nodes.access.cluster_id)
        self._saves_fail = saves_fail
        [(_, vault)] = self.ask("GET", "/v1/vault")
        if (vault["suite"], vault["ksf"]) != (SUITE, KSF) and not self.errs("accepts any suite"):
            raise Stop("unsupported")
        is_pinned = vault["opaque_public_key"] == nodes.access.opaque_public_key
        if not (is_pinned or self.errs("accepts any OPAQUE key")):
            raise Stop("tampered")

    def save(self, what: str) -> None:
        """Stop if the disk is full. The state is written when the task ends."""
        if self._saves_fail and not self.errs(f"does not save {what}"):
            raise Stop("not-saved")

    def ask(
        self, method: str, path: str, body: Json | None = None, count: int = 1, **options: Any
    ) -> list[tuple[int, Json]]:
        """The first `count` nodes that answer, with their answers."""
        found = list(islice(self.nodes.answers(method, path, body, **options), count))
        if len(found) < count:
            raise Stop("unavailable")
        for _, answer in found:
            if "receipt" in answer:
                self._check_receipt(answer["receipt"])
        return found

    def _check_receipt(self, receipt: Json) -> None:
        new = receipt["restore_epoch"], receipt["version"]
        old = self.state.receipt or new
        if self.errs("compares 32 bits of a version"):
            new, old = (0, new[1] % 2**32), (0, old[1] % 2**32)
        if new < old:
            raise Stop("rollback")
        if new[0] > old[0]:
            if self.errs("does not keep a new restore epoch"):
                return
            shown = islice(self.nodes.answers("GET", "/v1/record"), 3)
            epochs = [answer["receipt"]["restore_epoch"] for _, answer in shown]
            if epochs != [new[0]] * 3 and not self.errs("believes one node's restore"):
                raise Stop("tampered")
        self.state.receipt = new

    def read(self, count: int = 1, besides: Collection[int] = ()) -> list[Json]:
        return [each for _, each in self.ask("GET", "/v1/record", count=count, besides=besides)]

    def delete_finally(self) -> None:
        [before] = self.read()
        once = {"confirmed_by": 1} if self.errs("gives up when a node refuses `final`") else {}
        [(node, _)] = self.ask("DELETE", f"/v1/record?era={before['era']}&final=true", **once)
        [after] = self.read(1, [node])
        is_newer = after.get("registration_id") not in (None, before.get("registration_id"))
        if is_newer and not self.errs("deletes a newer key finally"):
            raise Stop("conflict")
        if not self.errs("sends one final deletion"):
            self.ask("DELETE", f"/v1/record?era={after['era']}&final=true", besides=[node])
        self.state.own = self.state.registration = None

    def delete(self) -> None:
        [record], saved = self.read(), self.state.registration
        if saved and not was_used(record["era"]) and not self.errs("deletes an empty record"):
            self.ask("PUT", saved.path, saved.body)
        era = 0 if self.errs("deletes era 0") else record["era"]
        asked: list[int] = []
        while True:
            [(node, _)] = self.ask("DELETE", f"/v1/record?era={era}", besides=asked)
            asked.append(node)
            if self.errs("believes one deletion") or self.read(1, asked)[0]["state"] == "none":
                break
        self.state.own = self.state.registration = None
