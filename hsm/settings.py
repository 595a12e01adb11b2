"""The settings of a node's HSM. The PIN never shows up in logs or errors (I11)."""

from __future__ import annotations

import hashlib
import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, NoReturn, TypeAlias

if TYPE_CHECKING:
    from pathlib import Path

KeyTypeName: TypeAlias = Literal["auto", "generic-secret", "sha512-hmac"]
StampStorage: TypeAlias = Literal["auto", "data-object", "key-ids"]

_PROCESS_SALT: Final = secrets.token_bytes(32)


class Pin:
    """A PIN that only `reveal` returns; it is not in repr, str, format, pickles or tracebacks."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        """Raises ValueError for an empty PIN."""
        if not text:
            raise ValueError("PIN is empty: set hsm.pin or hsm.pin_file")
        self._text = text

    def reveal(self) -> str:
        """Return the PIN, for the call that logs in."""
        return self._text

    def fingerprint(self) -> bytes:
        """Return a hash that is equal for equal PINs in this process, and useless elsewhere."""
        return hashlib.sha256(_PROCESS_SALT + self._text.encode()).digest()

    def __repr__(self) -> str:
        return "Pin(…)"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Pin cannot be pickled")


@dataclass(frozen=True, slots=True)
class PinSource:
    """The paths of a node's PIN file and of the file that records which PINs the token refused."""

    file: Path
    refusal_file: Path
    records_refusal: bool
    """Whether a refused PIN is recorded in `refusal_file`. If false, that file is only read."""


@dataclass(frozen=True, slots=True)
class HsmSettings:
    """The PKCS#11 library, and the token's label and user PIN.

    SoftHSM also needs SOFTHSM2_CONF, which is the same for all tokens of a process.
    """

    module: Path
    token_label: str
    pin: Pin
    init_args: str = ""
    """For CK_C_INITIALIZE_ARGS.pReserved; NSS takes its configuration there."""
    key_type: KeyTypeName = "auto"
    keygen_mechanism: int | None = None
    """The mechanism that generates the node's key. With None, it is chosen from those that the
    device lists."""
    stamp_storage: StampStorage = "auto"
    """Where new stamps are written. They are always read from both places."""
    pin_source: PinSource | None = None
    """The PIN file. It is read at each login, and takes precedence over `pin`."""
    token_serial: str = ""
    """Chooses among several tokens with this label; empty if there is only one."""
