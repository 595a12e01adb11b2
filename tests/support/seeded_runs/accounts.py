"""The accounts with which runs begin, and a way to look into a registration without a guess."""

from __future__ import annotations

import functools
from uuid import UUID

from chaos.conformance.vault import CLUSTER, PREVIOUS_CLUSTER, HonestVault, open_sealed
from chaos.sealing import open_backup_key
from cluster.state_machine.record import Registration
from quorumvault_engines import _engines
from tests.support.sdk.client import Client

KEY, OTHER_KEY = b"k" * 32, b"o" * 32


@functools.cache
def account(cluster_id: UUID, password: str | None, key: bytes) -> HonestVault:
    """An account with this key, or an empty one. All accounts of a cluster share its OPAQUE key."""
    vault = HonestVault(cluster_id=cluster_id, key_seed=2 * cluster_id.bytes)
    if password is not None:
        Client(vault, None).register(password.encode(), key)
    return vault


def templates(password: str, *, is_moving: bool) -> list[HonestVault]:
    """The owner's account in the current vault, and during a move also in the previous one."""
    contents = {CLUSTER: None, PREVIOUS_CLUSTER: password} if is_moving else {CLUSTER: password}
    return [account(*each, KEY) for each in contents.items()]


class CopiedVault(HonestVault):
    """A vault that begins as a copy of another one, and never changes the original."""

    def __init__(self, template: HonestVault) -> None:
        vars(self).update(vars(template), calls=[], evaluated=[], down=set())

    @property
    def listed(self) -> tuple[bytes, ...]:
        """The attempts that are currently counted against the account."""
        return self.record.attempts if self.record else ()


class Passwords:
    """All passwords that the owner has chosen, oldest first."""

    def __init__(self, first: str) -> None:
        self.chosen = [first]
        self._contents: dict[bytes, tuple[str | None, bytes | None]] = {}

    def choose(self) -> bytes:
        self.chosen.append(f"{self.chosen[0]} {len(self.chosen)}")
        return self.chosen[-1].encode()

    def content(self, vault: HonestVault, active: Registration) -> tuple[str | None, bytes | None]:
        """The password and the key of a registration."""
        if active.registration_id not in self._contents:
            opened = ((each, _open(vault, active, each)) for each in reversed(self.chosen))
            found = next((each for each in opened if each[1]), (None, None))
            self._contents[active.registration_id] = found
        return self._contents[active.registration_id]

    def in_use(self, vault: HonestVault) -> str | None:
        return vault.active and self.content(vault, vault.active)[0]


def _open(vault: HonestVault, registration: Registration, password: str) -> bytes | None:
    record, _, wrapped_key = open_sealed(registration.sealed)
    state, ke1 = _engines.opaque_login_start(password.encode())
    evaluated = vault.evaluate(registration.registration_id, ke1[:32])
    ke2 = _engines.opaque_ke2(ke1, record, evaluated, vault.ake_private, vault.ake_public)
    try:
        export_key, _ = _engines.opaque_login_finish(
            state, password.encode(), ke2, hazmat_identity_ksf=True
        )
    except _engines.OpaqueOpenError:
        return None
    return open_backup_key(export_key, registration.registration_id, wrapped_key)
