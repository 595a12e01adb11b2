"""The state file: what a client needs to continue after a kill at any moment.

It has all data that must be repeated byte for byte (request bodies, KE1 with its OPAQUE client
state, a KE2 that opened), and all data that must never go back (pins, last receipt). It never holds
a password, the proof key's seed, export_key or the backup key (I11). A thief of the file can test
passwords against the KE1 of an open attempt, so its mode is 0600 and a finished attempt is removed
at once.

There is one file per account, replaced atomically at each step. While accounts move to
another vault, it also holds the state for the previous one.
"""

from __future__ import annotations

import contextlib
import hmac
import json
from typing import TYPE_CHECKING, Any, Final, cast
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from quorumvault._files import release_lock, take_lock
from quorumvault.errors import Charged, StateFileError
from quorumvault_engines.api import Binary, Bytes32, Ke1, Ke2, Receipt, decode, encode
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

FORMAT: Final = 1
MAX_STATE_BYTES: Final = 65_536


class Pins(Struct, frozen=True, forbid_unknown_fields=True):
    """Values that must never change after they were first proven."""

    cluster_id: UUID | None = None
    opaque_public_key: Bytes32 | None = None
    record_id: Bytes32 | None = None


class Opened(Struct, frozen=True, forbid_unknown_fields=True):
    """A KE2 that opened, and the signed proof; no other proof is signed for this KE1."""

    registration_id: Bytes32
    attempt_id: Bytes32
    era: int
    ke2: Ke2
    proof_body: Binary


class OpenAttempt(Struct, frozen=True, forbid_unknown_fields=True):
    """The attempt of one typed password, saved before it is first sent."""

    ke1: Ke1
    client_state: Binary
    charged: Charged
    opened: Opened | None = None
    disputed: bool | UnsetType = UNSET
    """A witness has named another era, so the attempt is not signed without a confirmation."""


class OpenRegistration(Struct, frozen=True, forbid_unknown_fields=True):
    """The saved requests of a registration that may not be active yet."""

    registration_id: Bytes32
    content: Bytes32
    put_body: Binary
    activation_body: Binary
    seats: tuple[int, ...]
    verified: bool


class Unconfirmed(Struct, frozen=True, forbid_unknown_fields=True):
    """An active registration that too few data centers confirmed; `seats` started it."""

    registration_id: Bytes32
    seats: tuple[int, ...]


class Restore(Struct, frozen=True, forbid_unknown_fields=True):
    """The registration that was active when three data centers confirmed a restore of the vault."""

    registration_id: Bytes32 | None


class Move(Struct, frozen=True, forbid_unknown_fields=True):
    """How far the key has moved from the previous vault.

    Attributes:
        source: the registration there that this device moves or replaces.
        registration: the requests that a login has made for it; the next login repeats them.
        copy: the id of that registration in the current vault.
        done: this device has nothing left to do in the previous vault.

    """

    source: Bytes32 | None = None
    registration: OpenRegistration | None = None
    copy: Bytes32 | None = None
    done: bool = False

    @classmethod
    def of(cls, source: bytes | None, registration: OpenRegistration | None = None) -> Move:
        """A move that has begun."""
        copy = None if registration is None else registration.registration_id
        return cls(None if source is None else Bytes32(source), registration, copy)


class State(Struct, frozen=True, forbid_unknown_fields=True):
    """What a client keeps between two calls."""

    format: int = FORMAT
    pins: Pins = Pins()
    receipt: Receipt | None = None
    registration: OpenRegistration | None = None
    attempt: OpenAttempt | None = None
    unconfirmed: Unconfirmed | None = None
    registered: Bytes32 | None = None
    """The last registration that a call with this file completed."""
    recovered: Bytes32 | UnsetType = UNSET
    """`key_digest` of the last key of another device that a call with this file recovered."""
    restore: Restore | UnsetType = UNSET
    previous: State | UnsetType = UNSET
    """The state for the previous vault."""
    move: Move | UnsetType = UNSET

    @property
    def cluster_id(self) -> UUID | None:
        """The vault that this state belongs to, if any has answered."""
        return self.pins.cluster_id or (self.receipt.cluster_id if self.receipt else None)

    @property
    def has_open_registration(self) -> bool:
        """Whether a registration that the user has asked for is unfinished, in either vault."""
        return any(each and each.registration for each in (self, self.previous))

    @property
    def has_open_attempt(self) -> bool:
        """Whether an attempt is unfinished, in either vault."""
        return any(each and each.attempt for each in (self, self.previous))

    @property
    def has_only_looked(self) -> bool:
        """Whether no key was registered or opened with this state, and no guess is open."""
        return not any(e and (e.pins.record_id or e.attempt) for e in (self, self.previous))

    def for_vaults(self, current: UUID | None, previous: UUID | None, *, retired: bool) -> State:
        """This state for a client of these vaults; the last client may have had others."""
        has_moved = self.pins.record_id or self.attempt
        if self.previous and self.previous.cluster_id == current and not (previous or has_moved):
            return self.previous  # the new vault was only looked at
        alone = replace(self, previous=UNSET, move=UNSET)
        # A client of two vaults always saves its pins, so a state without any is an earlier one.
        if previous is not None and self.cluster_id in {None, previous}:
            return State() if retired else State(previous=alone)
        return alone if previous is None or retired else self


def key_digest(registration_id: bytes, backup_key: bytes) -> Bytes32:
    """Recognises a random key, and does not reveal it."""
    return Bytes32(hmac.digest(backup_key, b"quorumvault recovered" + registration_id, "sha256"))


_DISPUTED: Final = "attempt_disputed"


def _encode_state(state: State) -> bytes:
    """The stored form, which has `OpenAttempt.disputed` as a field of the receipt.

    Earlier releases refuse unknown fields everywhere else. A disputed attempt has been answered,
    so there is a receipt.
    """
    fields = decode(dict[str, Any], encode(state))
    for each in (fields, fields.get("previous", {})):
        if each.get("attempt") and each["attempt"].pop("disputed", False):
            each["receipt"][_DISPUTED] = True
    return json.dumps(fields, separators=(",", ":")).encode()


def _decode_state(text: bytes) -> State:
    """The reverse of `_encode_state`; raises ValueError."""

    def with_dispute(state: State, fields: dict[str, Any]) -> State:
        if state.previous:
            state = replace(state, previous=with_dispute(state.previous, fields["previous"]))
        if state.attempt is None:
            return state
        disputed = state.attempt.disputed or (state.receipt and fields["receipt"].get(_DISPUTED))
        if disputed and state.receipt is None:
            raise ValueError("a disputed attempt has no receipt")
        return replace(state, attempt=replace(state.attempt, disputed=bool(disputed) or UNSET))

    return with_dispute(decode(State, text), decode(dict[str, Any], text))


class _Version(Struct):
    format: int


class StateFile:
    """Reads and writes the state file; without a path the state is in memory only.

    Attributes:
        durable: the state outlives the process.
        may_block: not only `save`, but also `locked` and `load` must run outside the event loop.

    """

    def __init__(self, path: Path | None) -> None:
        self.path = path
        self.name = "the state in memory" if path is None else f"the state file {path}"
        self.durable, self.may_block = path is not None, False
        self._memory = State()

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the file for one call.

        Raises:
            StateFileError: another call has it, or the folder cannot be written.

        """
        if self.path is None:
            yield
            return
        lock = self.path.with_name(self.path.name + ".lock")
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            held = take_lock(lock)
        except BlockingIOError as error:
            raise self._in_use() from error
        except OSError as error:
            raise StateFileError(
                f"cannot lock {self.name}: {error.strerror}; choose another path"
            ) from error
        try:
            yield
        finally:
            release_lock(held)

    def _in_use(self) -> StateFileError:
        return StateFileError(f"{self.name} is in use by another call; wait until it is over")

    def load(self) -> State:
        """Read the state; an empty one if there is no file.

        Raises:
            StateFileError: the file is damaged, too large, or written by a newer version.

        """
        text = self._read()
        if text is None:
            return self._memory
        if len(text) > MAX_STATE_BYTES:
            raise StateFileError(f"{self.name} is not a state file: it is too large")
        try:
            version = decode(_Version, text).format
            if version == FORMAT:
                return _decode_state(text)
        except (ValueError, RecursionError) as error:
            # Leave out the decoder's message, which may quote secrets from the file.
            raise StateFileError(
                f"{self.name} is damaged; move it away to start afresh"
                " (rollback detection then starts afresh, too)"
            ) from error
        raise StateFileError(
            f"{self.name} has format {version}, this version knows {FORMAT}: update quorumvault"
        )

    def save(self, state: State) -> None:
        """Replace the file atomically and durably, mode 0600.

        Raises:
            StateFileError: the disk refused; the file is unchanged.

        """
        if self.durable:
            self._write(_encode_state(state))
        else:
            self._memory = state

    def _read(self) -> bytes | None:
        if self.path is None:
            return None
        try:
            with self.path.open("rb") as file:
                return file.read(MAX_STATE_BYTES + 1)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StateFileError(f"cannot read {self.name}: {error}") from error

    def _write(self, text: bytes) -> None:
        try:
            replace_file(cast("Path", self.path), text)
        except OSError as error:
            raise StateFileError(f"cannot write {self.name}: {error.strerror}") from error
