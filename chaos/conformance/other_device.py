"""A correct device of the same user, with direct access to the vault's state.

It registers the keys that the client recovers and opens those that the client registers, so a
client fails if it agrees only with itself.
"""

from __future__ import annotations

import os
from typing import Final

from chaos import sealing
from chaos.conformance.contract import Mistake
from chaos.conformance.vault import HonestVault, open_sealed
from cluster.state_machine.commands import Activate, Charge, Prove, Register
from quorumvault_engines import _engines, identifiers

_BOXES: Final = ("Seal both boxes as in the worked vector.", "protocol/client.md#the-boxes")


class OtherDevice:
    """A second, correct device of the user.

    Its requests bypass the listeners, so they are not recorded and no fault affects them.
    """

    def __init__(self, vault: HonestVault, *, hazmat_identity_ksf: bool) -> None:
        self._vault, self._ksf = vault, hazmat_identity_ksf
        self._seed, self._id = os.urandom(32), b""

    def register(self, password: bytes, key: bytes) -> None:
        """Store and activate a key."""
        vault, proof_key = self._vault, _engines.ed25519_public_key(self._seed)
        state, request = _engines.opaque_registration_start(password)
        rid = self._id = identifiers.registration_id(vault.record_id, vault.era, request, proof_key)
        response = vault.evaluate(rid, request) + vault.ake_public
        sealed, export_key, _ = _engines.opaque_registration_finish(
            state, password, response, hazmat_identity_ksf=self._ksf
        )
        sealed += sealing.seal_proof_seed(export_key, rid, self._seed)
        sealed += sealing.seal_backup_key(export_key, rid, key)
        vault.commit(Register(vault.record_id, vault.era, request, proof_key, sealed))
        message = identifiers.activation_message(vault.cluster_id, rid)
        vault.commit(Activate(vault.record_id, rid, _engines.ed25519_sign(self._seed, message)))

    def guess(self, times: int = 1) -> bytes:
        """Spend `times` guesses of the account, and return the id of the last attempt."""
        for _ in range(times):
            attempt = os.urandom(32)
            self._vault.commit(Charge(self._vault.record_id, self._vault.era, attempt))
        return attempt

    def prove(self, attempt: bytes) -> None:
        """Send a proof of this attempt for the key that this device registered, ending the era."""
        vault = self._vault
        message = identifiers.prove_message(vault.cluster_id, self._id, vault.era, attempt)
        signature = _engines.ed25519_sign(self._seed, message)
        vault.commit(Prove(vault.record_id, self._id, vault.era, attempt, signature))

    def expect_key(self, password: bytes, key: bytes) -> None:
        """Raises Mistake unless the active registration has this key under this password."""
        vault, active = self._vault, self._vault.active
        if active is None:
            raise Mistake("the vault has no active registration")
        rid = active.registration_id
        record, proof_box, wrapped_key = open_sealed(active.sealed)
        state, ke1 = _engines.opaque_login_start(password)
        evaluated = vault.evaluate(rid, ke1[:32])
        ke2 = _engines.opaque_ke2(ke1, record, evaluated, vault.ake_private, vault.ake_public)
        try:
            export_key, _ = _engines.opaque_login_finish(
                state, password, ke2, hazmat_identity_ksf=self._ksf
            )
        except _engines.OpaqueOpenError:
            raise Mistake(
                f"another client cannot open the record with the password bytes {password.hex()}",
                "Prepare the password and compute the record as in the vectors; compare"
                " `passwords`, `oprf_output`, `stretched` and `record`.",
                "protocol/client.md#registration-the-bytes"
                if password.isascii()
                else "protocol/client.md#passwords",
            ) from None
        name = "proof_box"
        try:
            seed = sealing.open_proof_seed(export_key, rid, proof_box)
            name = "wrapped_key"
            kept = sealing.open_backup_key(export_key, rid, wrapped_key)
        except ValueError as error:
            raise Mistake(f"another client cannot open `{name}`: {error}", *_BOXES) from None
        if _engines.ed25519_public_key(seed) != active.proof_key:
            raise Mistake("`proof_box` does not contain the seed of `proof_key`", *_BOXES)
        if kept != key:
            raise Mistake(f"`wrapped_key` contains {kept.hex()}, not {key.hex()}", *_BOXES)
