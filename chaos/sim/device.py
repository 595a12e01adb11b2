"""The HSM of a simulated seat, as the request code uses it: real arithmetic, with keys in memory.

Every operation waits in the queue of the node's `SimHsm`, which may be slow or unavailable.
"""

from __future__ import annotations

import hashlib
import itertools
from functools import partial
from typing import TYPE_CHECKING, Final

from hsm import sealing
from hsm.errors import HsmUnavailable
from hsm.prf import prf, subset_message
from node.api.context import AkeKeys
from quorumvault_engines._engines import opaque_derive_key_pair

if TYPE_CHECKING:
    import asyncio

    from chaos.sim.event_loop import SimLoop
    from chaos.sim.worker import SimWorker
    from hsm.requests import Operation
    from hsm.sealing import SealedContents


def _key(name: str) -> bytes:
    return hashlib.sha512(name.encode()).digest()


SEAL: Final = partial(prf, _key("seal"))
SEAL_KEY_NUMBER: Final = 1
AKE: Final = AkeKeys(*opaque_derive_key_pair(_key("ake")[:32]))


class SimDevice:
    """Implements `node.evaluation.hsm_port.HsmPort` for one process."""

    def __init__(
        self, worker: SimWorker, loop: SimLoop, seat: int, seats: int, threshold: int
    ) -> None:
        self._worker = worker
        self._loop = loop
        self.signing_seed = _key(f"signing/{seat}")[:32]
        self._subsets = {
            bytes(subset): _key(f"oprf/{subset}")
            for subset in itertools.combinations(range(1, seats + 1), seats - threshold + 1)
            if seat in subset
        }

    @property
    def healthy(self) -> bool:
        """Whether the HSM works, according to the last health check."""
        return self._worker.hsm.healthy

    async def _wait_for_hsm(self, name: Operation, hmacs: int = 1) -> None:
        """Wait for one operation; a caller that is cancelled meanwhile costs the HSM no time."""
        served: asyncio.Future[bool] = self._loop.create_future()

        def done(is_present: bool) -> None:  # noqa: FBT001 - the HSM's callback
            if not served.done():
                served.set_result(is_present)

        def ms() -> float:
            return self._worker.node.share_ms * hmacs / len(self._subsets)

        self._worker.hsm.use(name, done, ms, wanted=lambda: not served.done())
        if not await served:
            raise HsmUnavailable("simulated")

    async def subset_prfs(self, registration_id: bytes) -> list[tuple[bytes, bytes]]:
        """Compute the PRF of a registration's id under each subset key of this seat."""
        await self._wait_for_hsm("subset_prfs", len(self._subsets))
        message = subset_message(registration_id)
        return [(subset, prf(key, message)) for subset, key in self._subsets.items()]

    async def seal(
        self, record_id: bytes, registration_id: bytes, contents: SealedContents
    ) -> bytes:
        """Encrypt the contents of a registration for the store."""
        await self._wait_for_hsm("seal")
        return sealing.seal(SEAL, SEAL_KEY_NUMBER, record_id, registration_id, contents)

    async def unseal(
        self, record_id: bytes, registration_id: bytes, sealed: bytes
    ) -> SealedContents:
        """Decrypt the stored contents of a registration."""
        await self._wait_for_hsm("unseal")
        return sealing.unseal(SEAL, record_id, registration_id, sealed)
