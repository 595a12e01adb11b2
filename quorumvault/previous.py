"""Describes the vault from which accounts move to the current one (docs/operate/new-vault.md)."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence
    from os import PathLike
    from uuid import UUID

    from quorumvault._io.token import Token
    from quorumvault._values.nodes import Endpoint


@dataclass(frozen=True, slots=True)
class PreviousVault:
    """The old vault, from which keys move. The fields match the arguments of `Vault`.

    The new vault must not accept `token`, because the old vault's nodes see it and could use it to
    delete keys in the new vault.
    """

    endpoints: Sequence[str | Endpoint]
    _: KW_ONLY
    ca_file: str | PathLike[str] | None = None
    token: Token = field(repr=False)
    cluster_id: UUID
    opaque_public_key: bytes | None = None
    nfd_guess: bool = False
    signing_keys: Sequence[bytes | str] | None = None
    ca_pem: str | None = None


@dataclass(frozen=True, slots=True)
class RetiredVault:
    """An old vault that is switched off. Clients never contact it, and drop its saved state."""

    cluster_id: UUID
