"""Runs the SDK's flows against `HonestVault` in virtual time, and can kill them at any effect."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from chaos.conformance.vault import SEATS, HonestVault
from cluster.state_machine.restore import restored
from quorumvault import _recovery, _succession
from quorumvault._call import run_call
from quorumvault._effects import (
    Answer,
    AtPrevious,
    Begin,
    Compute,
    Join,
    NoAnswer,
    Save,
    Send,
    Sleep,
    Within,
)
from quorumvault._session import Endpoint, Session
from quorumvault._state import State, StateFile

if TYPE_CHECKING:
    from pathlib import Path

DEADLINE_S = 30.0


class Killed(BaseException):
    """The process was killed; only the state file is left."""


def restore(vault: HonestVault, backed_up) -> None:
    """Begin the vault's next life with a record of its backup, or with None."""
    vault.rules = replace(vault.rules, epoch=vault.rules.epoch + 7)
    vault.record = backed_up and restored(vault.rules, 3, backed_up)
    vault.index = vault.rules.first_era


@dataclass
class Client:
    """A phone on which every call is a new process; only the state file connects them."""

    vault: HonestVault
    path: Path | None
    nodes: tuple[int, ...] = SEATS
    kill_at: int | None = None
    kill_before: bool = False
    pinned: bool = False
    effects: int = 0
    pauses: list[float] = field(default_factory=list)
    now: float = 1000.0
    previous: HonestVault | None = None

    def __post_init__(self) -> None:
        self.store = StateFile(self.path)

    def register(self, password: bytes = b"right", key: bytes = b"k" * 32, *, replace=True):
        return self.run(lambda s: _succession.register(s, password, key, replace=replace))

    def change_password(self, old: bytes, new: bytes):
        return self.run(lambda s: _succession.change_password(s, _recovery.Guess(old), new))

    def resume(self):
        return self.run(_succession.resume)

    def abandon(self):
        return self.run(_succession.abandon)

    def recover(self, password: bytes = b"right", other_form: bytes | None = None) -> bytes:
        return self.run(lambda s: _succession.recover(s, _recovery.Guess(password, other_form)))

    def status(self):
        return self.run(_succession.status)

    def delete(self, only: bytes | None = None) -> None:
        self.run(lambda s: _succession.delete(s, only))

    @property
    def state(self) -> State:
        return self.store.load()

    def endpoint(self, node: int | None) -> Endpoint:
        return Endpoint(f"https://node-{node}", node=node, seat=node if self.pinned else None)

    def leads_to(self, node: int) -> int:
        """The node that answers at the address of this one."""
        return node

    def run(self, make):
        endpoints = tuple(self.endpoint(n) for n in self.nodes)
        session = Session(endpoints, State(), hazmat_identity_ksf=True)
        state = self.store.load().for_vaults(
            self.vault.cluster_id, self.previous and self.previous.cluster_id, retired=False
        )
        session.begin(state)
        if self.previous is not None:
            session.previous = Session(
                endpoints, state.previous or State(), hazmat_identity_ksf=True
            )
        self.effects = 0
        deadline = self.now + DEADLINE_S
        flow = run_call(session, make(session))
        try:
            effect = next(flow)
            while True:
                self._maybe_kill(before=True)
                result, error = None, None
                try:
                    result = self._perform(effect, deadline)
                except Exception as raised:  # noqa: BLE001 - the flow handles it
                    error = raised
                self._maybe_kill(before=False)
                self.effects += 1
                effect = flow.send(result) if error is None else flow.throw(error)
        except StopIteration as done:
            return done.value

    def _maybe_kill(self, *, before: bool) -> None:
        if self.effects == self.kill_at and before == self.kill_before:
            self.kill_at = None
            raise Killed

    def _perform(self, effect, deadline: float):
        match effect:
            case Send():
                return self._send_all(effect)
            case Within():
                return self._perform(effect.effect, min(deadline, effect.deadline))
            case AtPrevious():
                current, self.vault = self.vault, self.previous
                try:
                    return self._perform(effect.effect, deadline)
                finally:
                    self.vault = current
            case Compute():
                return effect.run()
            case Begin():
                return self._send_all(effect.send)
            case Join():
                return effect.handle
            case Save():
                return self.store.save(effect.state)
            case Sleep():
                self.pauses.append(effect.seconds)
                if self.now + effect.seconds >= deadline:
                    return None
                self.now += effect.seconds
                return self.now

    def _send_all(self, send):
        replies = []
        for endpoint in send.endpoints:
            replies.append(self._send(endpoint, send.request))
            if sum(isinstance(r, Answer) and r.status == 200 for r in replies) >= send.enough:
                break
        return replies

    def _send(self, endpoint, request):
        node = self.leads_to(self.nodes[endpoint])
        self.now += 0.01
        down = node in self.vault.down
        reply = self.vault.serve(node, request.method, request.path, request.body)
        if reply is None:
            return NoAnswer(endpoint, "connection lost", self.now, sent=not down)
        return Answer(
            endpoint,
            node,
            self.vault.cluster_id,
            reply.status,
            reply.body,
            reply.retry_after,
            self.now,
        )
