"""The results of a registration and of a recovery."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:  # A default needs Python 3.13, but type checkers know this module.
    import typing_extensions

    Key_co = typing_extensions.TypeVar("Key_co", covariant=True, default=bytes | None)
else:
    Key_co = TypeVar("Key_co", covariant=True, bound=bytes | None)  # serializers read the bound


@dataclass(frozen=True, slots=True)
class Registered(Generic[Key_co]):
    """An active registration.

    Attributes:
        registration_id: 32 bytes.
        backup_key: the stored key, as bytes. It is None after `resume_registration`.
        confirmed: whether three data centers hold exactly what this client sent, and at least four
            gave shares when the registration started.
        doubts: sentences that say why the registration is not confirmed. To confirm it, recover the
            key once on this device, when all data centers are back.

    """

    registration_id: bytes
    backup_key: Key_co = field(repr=False)
    confirmed: bool
    doubts: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Recovered:
    """The result of the right password.

    Attributes:
        registration_id: the 32-byte id of the registration that keeps the key.
        backup_key: the stored key.

    """

    registration_id: bytes
    backup_key: bytes = field(repr=False)
