"""The messages between nodes about shares; one frame on the service channel carries several.

There are three requests and four answers, with exact field lengths. A frame that does not decode
comes from a broken or hostile peer and is dropped. A request never has an attempt id: the share
server computes it from the KE1 that it evaluates. `ask` is a number that the requesting node chose.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cluster.decoding import Decoder
from cluster.state_machine.commands import Counter, Id32, Sig64  # noqa: TC001 - msgspec reads the annotations
from node.refusals import Reason  # noqa: TC001 - msgspec reads the annotations

Ke1 = Annotated[bytes, Meta(min_length=96, max_length=96)]
AskNumber = Annotated[int, Meta(ge=0, lt=2**53)]
MAX_MESSAGES: Final = 1024
MAX_FRAME_BYTES: Final = 1 << 20
"""The largest frame. A registration request has about 180 bytes and its share about 210, so 1,024
of them fit."""


class AttemptAsk(Struct, frozen=True, array_like=True, tag="attempt", forbid_unknown_fields=True):
    """Request a share for the blinded message in KE1, once the attempt is charged in `era`."""

    ask: AskNumber
    record_id: Id32
    era: Counter
    ke1: Ke1


class RegistrationAsk(
    Struct, frozen=True, array_like=True, tag="registration", forbid_unknown_fields=True
):
    """Request a proven share for `request`; `registration_id` must follow from the other fields."""

    ask: AskNumber
    record_id: Id32
    era: Counter
    request: Id32
    proof_key: Id32
    registration_id: Id32


class CancelAsk(Struct, frozen=True, array_like=True, tag="cancel", forbid_unknown_fields=True):
    """The requesting node no longer needs the answer."""

    ask: AskNumber


class AttemptShare(
    Struct, frozen=True, array_like=True, tag="attempt-share", forbid_unknown_fields=True
):
    """The share S = k_j·B for this registration in this era."""

    ask: AskNumber
    registration_id: Id32
    era: Counter
    element: Id32


class RegistrationShare(
    Struct, frozen=True, array_like=True, tag="registration-share", forbid_unknown_fields=True
):
    """The share S = k_j·B, with K_j = k_j·G and the DLEQ proof that both have the same k_j."""

    ask: AskNumber
    registration_id: Id32
    era: Counter
    element: Id32
    point: Id32
    proof: Sig64


class VouchedShare(RegistrationShare, frozen=True, tag="vouched-share"):
    """A registration share whose node also confirms that the account never had a key (I7)."""

    voters: tuple[int, ...]
    """The voters of the record's shard as the node has applied them, ascending."""


class Declined(Struct, frozen=True, array_like=True, tag="declined", forbid_unknown_fields=True):
    """No share; `era` is the record's if the reason is `later-era`, else 0."""

    ask: AskNumber
    reason: Reason
    era: Counter = 0


Ask = AttemptAsk | RegistrationAsk
Share = AttemptShare | RegistrationShare
Answer = AttemptShare | RegistrationShare | Declined
Message = Ask | CancelAsk | Answer | VouchedShare


class ShareFrame(Struct, frozen=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """Several messages; the tag is the version of this protocol."""

    messages: Annotated[list[Message], Meta(min_length=1, max_length=MAX_MESSAGES)]


_encoder = msgspec.msgpack.Encoder()
_decoder = Decoder(ShareFrame)


def encode_frame(messages: list[Message]) -> bytes:
    """Encode at most MAX_MESSAGES messages."""
    return _encoder.encode(ShareFrame(messages))


def decode_frame(payload: bytes) -> list[Message]:
    """Decode the messages of one frame.

    Raises:
        msgspec.DecodeError: it is too long, malformed or of another version.

    """
    if len(payload) > MAX_FRAME_BYTES:
        raise msgspec.DecodeError(f"a service frame has at most {MAX_FRAME_BYTES} bytes")
    return _decoder.decode(payload).messages
