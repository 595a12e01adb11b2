"""The model's records, ledger rows and commands: those of the product, without cryptography.

A hash is the values that it covers, and a signature is the key together with the message. So
nobody in the model can find a collision or forge a signature. Keys and attempts are names.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import replace

ERAS_IN_AN_EPOCH: Final = 100
"""More than any search uses. Era 103 is era 3 after the first restore."""
MADE_UP: Final = "made-up "
"""Begins the name of an attempt that a restore has listed. No guess has such an id."""

Attempt = str
Key = str


class Value(Struct, frozen=True, cache_hash=True, gc=False):
    """A part of a search's state. A search hashes each one many times."""


class RegistrationId(Value, frozen=True):
    """The hash of a registration's fields."""

    name: str
    birth_era: int
    key: Key


class Registration(Value, frozen=True):
    """A registration. In a forged one, the id covers other values than these."""

    id: RegistrationId
    birth_era: int
    key: Key

    @classmethod
    def made(cls, name: str, birth_era: int) -> Registration:
        """Return a registration as a client makes it, with a proof key of the same name."""
        return cls(RegistrationId(name, birth_era, name), birth_era, name)

    @property
    def id_matches(self) -> bool:
        """Whether the id covers the other fields."""
        return (self.id.birth_era, self.id.key) == (self.birth_era, self.key)

    def proof(self, era: int, attempt: Attempt, key: Key | None = None) -> Proof:
        """Return a proof for this registration, signed with its own key unless one is given."""
        return Proof(era, attempt, key or self.key, self.id)

    def accepts(self, proof: Proof) -> bool:
        """Whether the proof's signature verifies."""
        return proof.key == self.key and proof.registration == self.id

    def __str__(self) -> str:
        forged = "" if self.id_matches else f" (forged: key {self.key}, era {self.birth_era})"
        return f"{self.id.name}{forged}"


class Proof(Value, frozen=True):
    """An era and an attempt, with the key that signed them and the id that it signed."""

    era: int
    attempt: Attempt
    key: Key
    registration: RegistrationId

    def __str__(self) -> str:
        return f"the proof of {self.attempt} for era {self.era}, signed with key {self.key}"


class Record(Value, frozen=True):
    """An account's replicated record (state-machine.md, Record)."""

    era: int = 0
    active: Registration | None = None
    pending: Registration | None = None
    attempts: tuple[Attempt, ...] = ()
    last_proof: Proof | None = None
    locked: bool = False
    list_era: int | None = None
    """The era in which the list began, if a deletion has hidden the key since its activation."""
    hidden: Record | None = None
    """What an undo brings back, without an era and a pending registration."""

    @property
    def shown(self) -> Record:
        """The record with its hidden key, if it has one, as the active key."""
        return replace(self.hidden, era=self.era, pending=self.pending) if self.hidden else self

    @property
    def first_era(self) -> int:
        """The era that began with the last activation, proof or restore."""
        return self.era if self.list_era is None else self.list_era

    def hide(self, era: int) -> Record:
        """Return a deleted record of this era, in which the active key is hidden."""
        return Record(era, hidden=replace(self, era=0, pending=None, list_era=self.first_era))

    def __str__(self) -> str:
        if self.hidden:
            return f"{self.shown}; the key is hidden"
        parts = [
            f"era {self.era}",
            f"active registration {self.active}" if self.active else "no active registration",
            f"pending registration {self.pending}" if self.pending else "",
            f"attempts [{', '.join(self.attempts)}]" if self.attempts else "",
            str(self.last_proof or ""),
            "" if self.list_era is None else f"a list that began in era {self.list_era}",
            "a lock" if self.locked else "",
        ]
        return f"a record with {'; '.join(filter(None, parts))}"


class Row(Value, frozen=True):
    """An account's row in one node's ledger (crypto.md, Ledger)."""

    floor: int = 0
    current: Registration | None = None
    proved: Proof | None = None
    ids: tuple[Attempt, ...] = ()

    def __str__(self) -> str:
        parts = [
            f"floor {self.floor}",
            f"registration {self.current}" if self.current else "no registration",
            str(self.proved or ""),
            f"attempts [{', '.join(self.ids)}]" if self.ids else "",
        ]
        return f"a row with {'; '.join(filter(None, parts))}"


class Register(Value, frozen=True):
    """The command that stores a pending registration."""

    registration: Registration

    def __str__(self) -> str:
        return f"Register {self.registration}"


class Activate(Value, frozen=True):
    """The command that activates the pending registration. Its signature is always valid."""

    registration: RegistrationId

    def __str__(self) -> str:
        return f"Activate {self.registration.name}"


class Charge(Value, frozen=True):
    """The command that counts an attempt."""

    era: int
    attempt: Attempt

    def __str__(self) -> str:
        return f"Charge {self.attempt} in era {self.era}"


class Prove(Value, frozen=True):
    """The command that presents a proof for a registration."""

    registration: RegistrationId
    proof: Proof

    def __str__(self) -> str:
        return f"Prove {self.registration.name} with {self.proof}"


class Expire(Value, frozen=True):
    """The command that locks an exhausted account."""

    era: int

    def __str__(self) -> str:
        return f"Expire in era {self.era}"


class Delete(Value, frozen=True):
    """The command that deletes an account's key finally."""

    era: int

    def __str__(self) -> str:
        return f"Delete in era {self.era}"


class Hide(Value, frozen=True):
    """The command that deletes an account's key, so that an undo can bring it back."""

    era: int

    def __str__(self) -> str:
        return f"Hide in era {self.era}"


class Undo(Value, frozen=True):
    """The command that makes a hidden registration active again."""

    era: int
    registration: RegistrationId

    def __str__(self) -> str:
        return f"Undo for {self.registration.name} in era {self.era}"


class Purge(Value, frozen=True):
    """The command that erases a hidden registration. In the model, it is always due."""

    era: int
    registration: RegistrationId

    def __str__(self) -> str:
        return f"Purge {self.registration.name} in era {self.era}"


Command = Register | Activate | Charge | Prove | Expire | Delete | Hide | Undo | Purge


def epoch_of(era: int) -> int:
    """Return the number of restores before this era."""
    return era // ERAS_IN_AN_EPOCH


def is_made_up(attempt: Attempt) -> bool:
    """Whether a restore has listed this attempt."""
    return attempt.startswith(MADE_UP)
