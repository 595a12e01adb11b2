"""Servers that answer the start of a registration in a vault's place, under their own OPRF key."""

from __future__ import annotations

import copy
import os
from typing import TYPE_CHECKING

from chaos.conformance.vault import SEATS

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from chaos.conformance.vault import HonestVault
    from chaos.conformance.wire import Call, Reply


class StandIns:
    """An attacker with the TLS keys of all nodes, and with the signing keys of `seats`.

    Attributes:
        vault: the attacker's own vault. It has the public values of the real one, and other OPRF
            keys. For an honest seat it signs with the key of a dishonest one, if it has any.
        relays: in place of an honest seat, the attacker passes on that seat's true signed share.

    """

    def __init__(self, real: HonestVault, seats: Sequence[int]) -> None:
        self.vault, self._real, self._seats = copy.copy(real), real, seats
        self.relays = False
        self.vault.calls, self.vault.interfere, self.vault.tokens = [], None, ()
        self.vault.oprf = {name: os.urandom(len(key)) for name, key in real.oprf.items()}
        stolen = real.signing_seeds[seats[0]] if seats else os.urandom(32)
        self.vault.signing_seeds = {
            seat: real.signing_seeds[seat] if seat in seats else stolen for seat in SEATS
        }

    def answer(self, call: Call, real_answer: Callable[[], Reply]) -> Reply:
        """Answer a start; all other calls reach the real vault."""
        if call.step != "start":
            return real_answer()
        self.vault.record = self._real.record
        forged = self.vault.start(call)
        if self.relays and call.node not in self._seats:
            return forged.but(share=real_answer().json()["share"])
        return forged
