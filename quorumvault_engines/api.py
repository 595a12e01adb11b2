"""The messages of the client API (client-api.md), for the server, the SDK and the OpenAPI document.

The server refuses unknown fields of a request (`node.api.fields`); the SDK ignores unknown fields
of an answer, so that a newer vault can add some. The first line of each answer's docstring is its
description in the OpenAPI document.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated, ClassVar, Final, Literal, Self, TypeVar
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from quorumvault_engines import identifiers
from quorumvault_engines.encoding import b64u_decode, b64u_encode

SUITE: Final = "OPAQUE-3DH-ristretto255-SHA512"
KSF: Final = "argon2id-v19-t3-m65536-p4"

MOVED: Final = "moved"
"""The `reason` of a deletion, and of its event, when the account's key is in a new vault."""

LARGEST_TOKEN_BYTES: Final = 16_384
"""The most that a tenant can allow. A token of Entra ID with its 200 groups has about 12,000."""
MAX_COUNTER: Final = 2**53
"""All counters are below this limit, so that every JSON decoder reads them exactly."""
Counter = Annotated[int, Meta(ge=0, lt=MAX_COUNTER)]

# ---------------------------------------------------------------- binary values


class Binary(bytes):
    """Bytes that are sent as canonical base64url without padding."""

    MIN: ClassVar[int] = 0
    MAX: ClassVar[int | None] = None
    __slots__ = ()

    def __repr__(self) -> str:
        """Hides the bytes: some are secret."""
        return f"{type(self).__name__}({len(self)} bytes)"

    @classmethod
    def from_text(cls, text: str) -> Self:
        """Decode base64url.

        Raises:
            ValueError: not canonical, or not as long as this type demands.

        """
        data = b64u_decode(text, cls.MAX if cls.MIN == cls.MAX else None)
        if cls.MAX is not None and not cls.MIN <= len(data) <= cls.MAX:
            raise ValueError(f"must be {cls.MIN} to {cls.MAX} bytes")
        return cls(data)


class Bytes32(Binary):
    """An identifier, a hash or a public key."""

    MIN = MAX = 32


class Element(Bytes32):
    """A ristretto255 element."""


class ProofKey(Bytes32):
    """An Ed25519 public key."""


class Signature(Binary):
    """An Ed25519 signature."""

    MIN = MAX = identifiers.SIGNATURE_BYTES


class ShareProof(Binary):
    """The proof that a seat knows the scalar of its share: c[32] ‖ z[32]."""

    MIN = MAX = 64


class Response(Binary):
    """OPAQUE registration response: evaluated element[32] ‖ server public key[32]."""

    MIN = MAX = identifiers.RESPONSE_BYTES


class Record(Binary):
    """OPAQUE record: client public key[32] ‖ masking key[64] ‖ envelope[96] (RFC 9807, 5.1)."""

    MIN = MAX = identifiers.RECORD_BYTES


class Ke1(Binary):
    """Blinded message[32] ‖ client nonce[32] ‖ client key share[32] (RFC 9807, 6.1)."""

    MIN = MAX = identifiers.KE1_BYTES


class Ke2(Binary):
    """The server's answer to a KE1 (RFC 9807, 6.1)."""

    MIN = MAX = identifiers.KE2_BYTES


class ProofBox(Binary):
    """The encrypted seed of the proof key."""

    MIN = MAX = identifiers.PROOF_BOX_BYTES


class WrappedKey(Binary):
    """The encrypted backup key."""

    MIN = 1
    MAX = identifiers.MAX_WRAPPED_KEY_BYTES


# ---------------------------------------------------------------- requests


class RegistrationStartBody(Struct, frozen=True):
    """POST /v1/registrations."""

    request: Element
    proof_key: ProofKey


class RegistrationBody(Struct, frozen=True, omit_defaults=True):
    """PUT /v1/registrations/{registration_id}.

    Attributes:
        signature: the signature that activates the registration at once. Only an account's first
            registration may include it.
        confirm: whether this node should only confirm the result, because another node gets the
            signature at the same time and proposes the commands.

    """

    request: Element
    proof_key: ProofKey
    era: Counter
    record: Record
    proof_box: ProofBox
    wrapped_key: WrappedKey
    signature: Signature | UnsetType = UNSET
    confirm: bool = False


class ActivationBody(Struct, frozen=True):
    """POST /v1/registrations/{registration_id}/activation."""

    signature: Signature


class AttemptBody(Struct, frozen=True, omit_defaults=True):
    """POST /v1/attempts."""

    ke1: Ke1
    verify: bool = False


class ProofBody(Struct, frozen=True):
    """POST /v1/attempts/{attempt_id}/proof."""

    ke1: Ke1
    era: Counter
    signature: Signature


class UndoBody(Struct, frozen=True):
    """POST /v1/record/undo."""

    era: Counter
    registration_id: Bytes32


# ---------------------------------------------------------------- answers


class Receipt(Struct, frozen=True):  # state-machine.md, Receipts
    """In every answer about a record, so that the client detects a vault that was rolled back."""

    cluster_id: UUID
    shard: Counter
    index: Counter
    version: Counter
    restore_epoch: Counter


class NodePlace(Struct, frozen=True):
    """One node of the cluster."""

    id: int
    seat: int
    dc: str


class Restored(Struct, frozen=True):
    """The vault's latest restore, and the most guesses that an account had left after it."""

    epoch: Counter
    guesses: int


class VaultAnswer(Struct, frozen=True):
    """GET /v1/vault."""

    cluster_id: UUID
    name: str
    opaque_public_key: Bytes32
    suite: str
    ksf: str
    limit: int
    node: int
    nodes: tuple[NodePlace, ...]
    restored: Restored | UnsetType = UNSET
    overloaded: bool | UnsetType = UNSET


class SignedShare(Struct, frozen=True):
    """The answering node's own share for a new registration, with its proof and signature."""

    element: Element
    point: Element
    proof: ShareProof
    signature: Signature


class RegistrationStartAnswer(Struct, frozen=True):
    """POST /v1/registrations."""

    record_id: Bytes32
    registration_id: Bytes32
    era: Counter
    response: Response
    verified: bool
    share: SignedShare | UnsetType = UNSET
    can_activate: bool | UnsetType = UNSET


class RegistrationAnswer(Struct, frozen=True):
    """PUT /v1/registrations/{registration_id}."""

    state: Literal["pending", "active"]
    registration_id: Bytes32
    receipt: Receipt
    content: Bytes32 | UnsetType = UNSET


class ActivationAnswer(Struct, frozen=True):
    """POST /v1/registrations/{registration_id}/activation."""

    state: Literal["active"]
    registration_id: Bytes32
    receipt: Receipt
    content: Bytes32 | UnsetType = UNSET


class AttemptAnswer(Struct, frozen=True):
    """POST /v1/attempts."""

    record_id: Bytes32
    attempt_id: Bytes32
    registration_id: Bytes32
    era: Counter
    ke2: Ke2
    proof_box: ProofBox
    guesses_remaining: Counter
    limit: Counter
    replayed: bool
    verified: bool
    receipt: Receipt


class ProofAnswer(Struct, frozen=True):
    """POST /v1/attempts/{attempt_id}/proof."""

    wrapped_key: WrappedKey
    registration_id: Bytes32
    receipt: Receipt


class RecordState(StrEnum):
    """The state of a record, as `GET /v1/record` reports it."""

    NONE = "none"
    ACTIVE = "active"
    EXHAUSTED = "exhausted"
    LOCKED = "locked"


class PendingAnswer(Struct, frozen=True):
    """The pending registration of a record; `content` is absent while the HSM is unavailable."""

    registration_id: Bytes32
    content: Bytes32 | UnsetType = UNSET


class DeletedKey(Struct, frozen=True):
    """A key whose deletion can still be undone; times have the form 2027-01-09T15:04:05.678Z."""

    registration_id: Bytes32
    deleted_at: str
    undo_until: str


class RecordAnswer(Struct, frozen=True):
    """GET /v1/record."""

    state: RecordState
    pending: PendingAnswer | None
    era: Counter
    limit: Counter
    receipt: Receipt
    registration_id: Bytes32 | UnsetType = UNSET
    content: Bytes32 | UnsetType = UNSET
    guesses_remaining: Counter | UnsetType = UNSET
    record_id: Bytes32 | UnsetType = UNSET
    deleted: DeletedKey | UnsetType = UNSET
    undone: bool | UnsetType = UNSET


class DeletionAnswer(Struct, frozen=True):
    """DELETE /v1/record."""

    state: Literal["none"]
    receipt: Receipt


class UndoAnswer(Struct, frozen=True):
    """POST /v1/record/undo."""

    registration_id: Bytes32
    guesses_remaining: Counter
    receipt: Receipt


class Code(StrEnum):
    """The `code` of a problem: every reason for which a call can fail."""

    MALFORMED = "malformed"
    TOKEN = "token"  # noqa: S105 - the name of a problem
    FORBIDDEN = "forbidden"
    PROOF_REJECTED = "proof-rejected"
    NOT_FOUND = "not-found"
    NOT_REGISTERED = "not-registered"
    METHOD_NOT_ALLOWED = "method-not-allowed"
    STALE = "stale"
    SUPERSEDED = "superseded"
    CONFLICT = "conflict"
    TOO_LARGE = "too-large"
    EXHAUSTED = "exhausted"
    LOCKED = "locked"
    BUSY = "busy"
    INTERNAL = "internal"
    NO_QUORUM = "no-quorum"
    HSM_UNAVAILABLE = "hsm-unavailable"
    LEDGER_FULL = "ledger-full"
    DRAINING = "draining"
    ISSUER_UNAVAILABLE = "issuer-unavailable"
    SIGN_IN_REQUIRED = "sign-in-required"


# ---------------------------------------------------------------- JSON

T = TypeVar("T")


def decode_binary(kind: type, value: object) -> object:
    """The hook with which msgspec decodes a `Binary`."""
    if not issubclass(kind, Binary) or not isinstance(value, str):
        raise TypeError("must be base64url text")
    return kind.from_text(value)


def _encode_binary(value: object) -> str:
    if not isinstance(value, Binary):
        raise TypeError(f"cannot encode a {type(value).__name__}")
    return b64u_encode(value)


def decode(kind: type[T], text: bytes) -> T:
    """Decode JSON; unknown fields are ignored unless `kind` forbids them.

    Raises:
        ValueError: what is wrong and where (msgspec's errors are ValueErrors).

    """
    try:
        return msgspec.json.decode(text, type=kind, dec_hook=decode_binary)
    except RecursionError:  # can come from a field that is ignored
        raise ValueError("nested too deep") from None


_encoder: Final = msgspec.json.Encoder(enc_hook=_encode_binary)


def encode(message: Struct) -> bytes:
    """Encode a message as JSON."""
    return _encoder.encode(message)
