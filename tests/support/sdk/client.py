"""A phone that calls `HonestVault` in virtual time, and whose every effect can be made to fail.

Its calls run in the core, which is used either as the Python SDK or as an SDK for apps uses it.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, Literal

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import Reply
from cluster.state_machine.restore import restored
from quorumvault._values.nodes import Endpoint
from tests.support.sdk.effects import DEADLINE_S, EffectError, Killed
from tests.support.sdk.rust_core import PythonCore
from tests.support.sdk.state import State
from tests.support.sdk.state_format import StateFile

if TYPE_CHECKING:
    from pathlib import Path

    from quorumvault_engines._engines import CoreMemory
    from tests.support.sdk.effects import Fault

__all__ = ["Client", "Killed", "restore"]

FIRST_DATE_S = 1_800_000_000


def restore(vault: HonestVault, backed_up) -> None:
    """Simulate a restore of the vault, whose backup has this record, or none."""
    vault.rules = replace(vault.rules, epoch=vault.rules.epoch + 7)
    vault.record = backed_up and restored(vault.rules, 3, backed_up)
    vault.index = vault.rules.first_era


@dataclass
class Client:
    """A phone on which every call is a new process; only the state file connects them.

    Attributes:
        kill_at, kill_before: the next call is killed before or after its effect with this number.
        fault: what goes wrong in the next call.
        pinned: the app has a complete connection file, and its host can race connections.
            Otherwise Python knows no seats, and an app sees no certificates, as in a browser.
        certifies_seats: the certificates that Python sees name the seats.
        memory: what the process keeps between calls. By default, each call is a new process.
        is_volatile: the core is told that the state does not outlive the process.
        nfd_guess: the setting of the current vault. The previous one has it on.
        has_keys: the app has the signing keys of the current vault.
        has_opaque_key: a pinned app has the OPAQUE key too, and so skips `GET /v1/vault`.
        date_offset_s: by how much the device's date is wrong. The date advances with `now`.
        performed: the kinds of the last call's effects.

    """

    vault: HonestVault
    path: Path | None
    nodes: tuple[int, ...] = SEATS
    kill_at: int | None = None
    kill_before: bool = False
    fault: Fault | None = None
    pinned: bool = True
    nfd_guess: bool = True
    has_keys: bool = True
    has_opaque_key: bool = True
    performed: list[str] = field(default_factory=list)
    pauses: list[float] = field(default_factory=list)
    now: float = 1000.0
    timeout_s: float = DEADLINE_S
    previous: HonestVault | None = None
    date_offset_s: float = 0
    certifies_seats: bool = False
    memory: CoreMemory | None = None
    is_volatile: bool = False

    implementation: ClassVar[type] = PythonCore

    def __post_init__(self) -> None:
        self.store = StateFile(self.path)

    # ------------------------------------------------------------ the calls

    def register(self, password: bytes = b"right", key: bytes = b"k" * 32, *, replace=True):
        return self._call("register", password, key, "any" if replace else "own")

    def register_if_absent(self, password: bytes = b"right", key: bytes = b"k" * 32):
        return self._call("register", password, key, "nothing")

    def change_password(self, old: bytes, new: bytes):
        return self._call("change_password", old, new)

    def resume(self):
        return self._call("resume")

    def abandon(self):
        return self._call("abandon")

    def recover(self, password: bytes | str = b"right") -> bytes:
        """Recover the key. A `str` password counts as typed, and may have a second Unicode form."""
        return self._call("recover", password)

    def status(self):
        return self._call("status")

    def delete(self, only: bytes | None = None, *, final: bool = False) -> None:
        self._call("delete", only, final)

    def remove_state(self, *, force: bool = False) -> None:
        self._call("remove_state", force)

    def _call(self, name: str, *arguments):
        self.performed = []
        try:
            return getattr(self.implementation(self), name)(*arguments)
        finally:
            self.fault = None

    @property
    def state(self) -> State:
        return self.store.load()

    @property
    def date_s(self) -> int:
        return max(0, int(FIRST_DATE_S + self.now + self.date_offset_s))

    @property
    def effects(self) -> int:
        return len(self.performed)

    # ------------------------------------------------------------ the network, for subclasses

    def endpoint(self, node: int | None) -> Endpoint:
        return Endpoint(f"https://node-{node}", node=node, seat=node if self.pinned else None)

    def signing_keys(self) -> tuple[bytes, ...] | None:
        return self.vault.signing_keys if self.has_keys else None

    def opaque_key(self, vault: HonestVault) -> bytes | None:
        return vault.ake_public if self.pinned and self.has_opaque_key else None

    def handshake_s(self, _endpoint: int) -> tuple[float, float]:
        """Return the seconds until a new connection has completed TCP, and until it has TLS."""
        return 0.0, 0.0

    def leads_to(self, node: int) -> int:
        """Return the node that really answers at the given node's address."""
        return node

    def by_speed(self, endpoints: list[int]) -> list[int]:
        """The order in which requests that leave together are answered."""
        return endpoints

    # ------------------------------------------------------------ for the hosts of the core

    def perform(self, kind: str, work=lambda: None):
        """Perform an effect; raises Killed or EffectError if the test has asked for that."""
        number = len(self.performed)
        self._maybe_kill(number, before=True)
        self.performed.append(kind)
        how = self.fault and self.fault.of(self.performed)
        result = None if how == "fail" else work()
        self._maybe_kill(number, before=False)
        if how:
            raise EffectError(how)
        return result

    def wins_race(self, vault: HonestVault, endpoint: int, take_place) -> bool:
        """Whether a request goes on after a race for connections.

        A request to a dead node always goes on to its failure, and takes no winner's place.
        """
        return self.leads_to(self.nodes[endpoint]) in vault.down or take_place()

    def connect(self, vault: HonestVault, endpoint: int) -> str:
        """Open a connection, and return the result."""
        try:
            self.perform("send")
        except EffectError as failure:
            causes = {"hang": "connect-timeout", "nonsense": "certificate"}
            return causes.get(failure.how, "not-connected")
        return "not-connected" if self.leads_to(self.nodes[endpoint]) in vault.down else "connected"

    def send(
        self, vault: HonestVault, endpoint: int, method: str, path: str, body: bytes | None
    ) -> Reply | Literal["not-connected", "lost", "timeout"]:
        """The reply of a node, or why there is none."""
        node = self.leads_to(self.nodes[endpoint])
        self.now += 0.01
        down = node in vault.down
        try:
            reply = self.perform("send", lambda: vault.serve(node, method, path, body))
        except EffectError as failure:
            return {
                "fail": "not-connected",
                "fail late": "lost",
                "hang": "timeout",
                "nonsense": Reply(200, b"<html>Sign in to this network</html>"),
            }[failure.how]
        return reply or ("not-connected" if down else "lost")

    def _maybe_kill(self, number: int, *, before: bool) -> None:
        if number == self.kill_at and before == self.kill_before:
            self.kill_at = None
            raise Killed
