"""The methods of the HSM that share service and API use; `hsm.Hsm` implements them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from hsm.sealing import SealedContents


class HsmPort(Protocol):
    """The HSM of this node's seat. Methods raise hsm.errors.HsmError while it is unavailable."""

    @property
    def healthy(self) -> bool:
        """Whether the HSM's last health check succeeded."""
        ...

    async def subset_prfs(self, registration_id: bytes) -> Sequence[tuple[bytes, bytes]]:
        """[(A, PRF(oprf/A, "oprf-subset", registration_id))] for each set A with this seat."""
        ...

    async def seal(
        self, record_id: bytes, registration_id: bytes, contents: SealedContents
    ) -> bytes:
        """Sealed bytes; equal for equal contents on every node."""
        ...

    async def unseal(
        self, record_id: bytes, registration_id: bytes, sealed: bytes
    ) -> SealedContents:
        """The contents; raises SealBroken for altered bytes."""
        ...
