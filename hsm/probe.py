"""The checks of a token at start and once a second afterwards (crypto.md, Keys).

At start: mechanisms, random numbers, a known answer, and each key of the seat: present once, not
extractable, and equal to its check value. Later: the session works, and the keys on the token still
exist and compute correctly. Session copies of the keys would keep working without the token, so the
health check uses the keys on the token (I9).
"""

from __future__ import annotations

import hmac
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from pkcs11.mechanisms import KeyType, Mechanism

from hsm import stamps
from hsm.errors import (
    HsmRefused,
    KeyMismatch,
    MechanismMissing,
    NodeKeyChanged,
    SelfTestFailed,
    followed_by,
)
from hsm.key_names import (
    IDENTITY,
    KEY_BYTES,
    NODE,
    SEAL_KEY_NUMBER,
    held_names,
    held_subsets,
    oprf_name,
    seal_name,
)
from hsm.key_templates import first_accepted
from hsm.prf import (
    AKE_KEY_MESSAGE,
    BACKUP_KEY_MESSAGE,
    CHECK_MESSAGE,
    CHECK_VALUE_BYTES,
    DERIVED_KEY_BYTES,
    RECORD_KEY_MESSAGE,
    STATE_KEY_MESSAGE,
    signing_seed,
)
from hsm.return_codes import FUNCTION_NOT_SUPPORTED
from quorumvault_engines._engines import ed25519_public_key

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from hsm.calls import Handle
    from hsm.token import OpenToken

SELF_TEST: Final = "self-test"
"""The name of the test key, for which the correct HMAC is known in advance."""
_TEST_KEY: Final = bytes(range(KEY_BYTES))
_TEST_MESSAGE: Final = b"quorumvault known answer"
_TEST_ANSWER: Final = bytes.fromhex(  # openssl dgst -sha512 -mac HMAC
    "5edaa1a837a070af952fc98c51c936ef7d4948a050cb2f6f05fa4bad600b9524"
    "1c1e840a727cc09de4cad83b15184cf012dff8782ef4d396c660ed94ea00ae54"
)
_RANDOM_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class Seat:
    """The seat of a token: which keys it must hold, and their check values."""

    seat: int
    seats: int
    threshold: int
    check_values: Mapping[str, bytes]

    def __post_init__(self) -> None:
        for name in self.names:
            if len(self.check_values.get(name, b"")) != CHECK_VALUE_BYTES:
                raise ValueError(
                    f"check value of {name} is missing or does not have {CHECK_VALUE_BYTES} bytes: "
                    "correct cluster.json"
                )

    @property
    def names(self) -> list[str]:
        """The names of this seat's shared keys."""
        return held_names(self.seat, self.seats, self.threshold)


@dataclass(frozen=True, slots=True)
class SeatKeys:
    """The open keys of a seat, and the derived ones that stay in memory."""

    oprf: tuple[tuple[bytes, Handle], ...]
    """The keys of the threshold OPRF. Each belongs to a set of seats, and is given as (the seats as
    ascending bytes, the key's handle)."""
    seal: Mapping[int, Handle]
    """The sealing keys by their numbers."""
    on_token: Mapping[str, Handle]
    """All keys by name, including `node`: the token's own objects, not the session copies."""
    record_key: bytes = field(repr=False)
    ake_seed: bytes = field(repr=False)
    backup_key: bytes = field(repr=False)
    state_key: bytes = field(repr=False)
    signing_seed: bytes = field(repr=False)

    @property
    def signing_public_key(self) -> bytes:
        """The key with which clients verify the shares of this seat, 32 bytes."""
        return ed25519_public_key(self.signing_seed)


def check_device(token: OpenToken, *, may_write: bool = False) -> None:
    """Check the device's HMAC and random numbers, and find the key type that works.

    The HMAC is tested with a known key and answer. A device without session keys needs that key on
    the token, which `may_write` allows. Otherwise the test is skipped on such a device, and the
    later comparison of the seat's keys with their check values takes its place.

    Raises:
        MechanismMissing, SelfTestFailed, HsmUnavailable.

    """
    if Mechanism.SHA512_HMAC not in token.mechanisms:
        raise MechanismMissing("CKM_SHA512_HMAC", token.label)
    if token.calls.random(_RANDOM_BYTES) == token.calls.random(_RANDOM_BYTES):
        raise SelfTestFailed("its random bytes repeat", token.label)
    types = token.key_types
    try:
        first_accepted(types, partial(_self_test, token, on_token=False))
    except HsmRefused as error:
        token.key_types = types
        if may_write:
            first_accepted(types, partial(_self_test, token, on_token=True))
        elif error.code == FUNCTION_NOT_SUPPORTED and not stamps.exists(token):
            raise  # more useful than the advice to provision it


def _self_test(token: OpenToken, key_type: KeyType, *, on_token: bool) -> None:
    token.key_types = [key_type]
    key = token.import_key(SELF_TEST, _TEST_KEY, on_token=on_token)
    with followed_by(partial(token.destroy, key)):
        check_answer(token.calls.read_back(partial(token.sign, key, _TEST_MESSAGE)), token.label)


def check_answer(answer: bytes, label: str) -> None:
    """Raise SelfTestFailed unless the device's `answer` is the self-test's expected HMAC."""
    if not hmac.compare_digest(answer, _TEST_ANSWER):
        raise SelfTestFailed("HMAC-SHA-512 returns a wrong result", label)


def open_keys(token: OpenToken, seat: Seat) -> SeatKeys:
    """Find and check each key of the seat, and copy it into the session.

    Raises:
        KeyMissing, KeyAmbiguous, KeyExposed, KeyMismatch: with the name of the key.
        HsmUnavailable: the device failed.

    """
    found = {name: token.find_key(name) for name in [*seat.names, NODE]}
    for name, key in found.items():
        token.check_protected(name, key)
    ready = {name: token.session_copy(key) for name, key in found.items()}
    for name in seat.names:
        check_key(token, name, found[name], seat.check_values[name])

    def prf_under(name: str, message: bytes) -> bytes:
        return token.sign(ready[name], message)

    def derive(name: str, message: bytes) -> bytes:
        return prf_under(name, message)[:DERIVED_KEY_BYTES]

    groups = held_subsets(seat.seat, seat.seats, seat.threshold)
    return SeatKeys(
        oprf=tuple((group, ready[oprf_name(group)]) for group in groups),
        seal={SEAL_KEY_NUMBER: ready[seal_name(SEAL_KEY_NUMBER)]},
        on_token=found,
        record_key=derive(IDENTITY, RECORD_KEY_MESSAGE),
        ake_seed=derive(IDENTITY, AKE_KEY_MESSAGE),
        backup_key=derive(IDENTITY, BACKUP_KEY_MESSAGE),
        state_key=derive(NODE, STATE_KEY_MESSAGE),
        signing_seed=signing_seed(prf_under, seat.seat, seat.seats, seat.threshold),
    )


def check_key(token: OpenToken, name: str, key: Handle, expected: bytes) -> None:
    """Compare a key with its check value; raises KeyMismatch, HsmUnavailable."""
    actual = token.sign(key, CHECK_MESSAGE)[:CHECK_VALUE_BYTES]
    if not hmac.compare_digest(actual, expected):
        raise KeyMismatch(name, f"on token {token.label!r}")


def health_checks(
    token: OpenToken, keys: SeatKeys, seat: Seat, stamp_label: str
) -> list[Callable[[], object]]:
    """Return a check of each key on the token, and one of the stamp.

    Together they take half a millisecond on SoftHSM. They raise HsmUnavailable, KeyMismatch,
    NodeKeyChanged or StampMissing.
    """
    return [
        *(
            partial(check_key, token, name, keys.on_token[name], seat.check_values[name])
            for name in seat.names
        ),
        partial(_check_node_key, token, keys),
        partial(stamps.read, token, stamp_label),
    ]


def _check_node_key(token: OpenToken, keys: SeatKeys) -> None:
    state_key = token.sign(keys.on_token[NODE], STATE_KEY_MESSAGE)[:DERIVED_KEY_BYTES]
    if not hmac.compare_digest(state_key, keys.state_key):
        raise NodeKeyChanged(token.label)
