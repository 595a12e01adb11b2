"""The cheapest real client, for load: one node, no Argon2id, no comparisons and no retries."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from chaos import sealing
from chaos.plain_session import PlainSession, RequestFailedError
from quorumvault.connection import authority_of
from quorumvault_engines._engines import (
    OpaqueOpenError,
    ed25519_public_key,
    ed25519_sign,
    opaque_login_finish,
    opaque_login_start,
    opaque_registration_finish,
    opaque_registration_start,
)
from quorumvault_engines.api import (
    ActivationBody,
    AttemptAnswer,
    AttemptBody,
    Element,
    Ke1,
    ProofAnswer,
    ProofBody,
    ProofBox,
    ProofKey,
    Record,
    RegistrationBody,
    RegistrationStartAnswer,
    RegistrationStartBody,
    Signature,
    WrappedKey,
    decode,
    encode,
)
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import activation_message, attempt_id, prove_message
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from msgspec import Struct

    from quorumvault.connection import ConnectionFile


def session_for(connection: ConnectionFile) -> PlainSession:
    """Return a pool of connections to the vault, which any number of phones can share."""
    context = trusting(authority_of(connection.arguments))
    return PlainSession(context)


class PlainPhone:
    """An account with one token, which lasts for ten minutes."""

    def __init__(
        self,
        session: PlainSession,
        connection: ConnectionFile,
        account: str,
        password: bytes,
        key: bytes,
        *,
        token: str | None = None,
    ) -> None:
        self._session = session
        self._connection = connection
        self._password, self._key = password, key
        self._token = token or connection.token(account)

    async def register(self, url: str) -> None:
        """Start, store and activate at one node; raises RequestFailedError."""
        seed = os.urandom(32)
        state, request = opaque_registration_start(self._password)
        start = RegistrationStartBody(Element(request), ProofKey(ed25519_public_key(seed)))
        started = decode(RegistrationStartAnswer, await self._send(url, "/v1/registrations", start))
        record, export_key, _ = opaque_registration_finish(
            state, self._password, started.response, hazmat_identity_ksf=True
        )
        new_id = started.registration_id
        body = RegistrationBody(
            start.request,
            start.proof_key,
            started.era,
            Record(record),
            ProofBox(sealing.seal_proof_seed(export_key, new_id, seed)),
            WrappedKey(sealing.seal_backup_key(export_key, new_id, self._key)),
        )
        path = f"/v1/registrations/{b64u_encode(new_id)}"
        await self._send(url, path, body, "PUT")
        signature = ed25519_sign(seed, activation_message(self._connection.cluster_id, new_id))
        await self._send(url, f"{path}/activation", ActivationBody(Signature(signature)))

    async def log_in(self, url: str) -> None:
        """Attempt and proof at one node; raises RequestFailedError with the problem's code."""
        state, ke1 = opaque_login_start(self._password)
        body = AttemptBody(Ke1(ke1))
        tried = decode(AttemptAnswer, await self._send(url, "/v1/attempts", body))
        try:
            export_key, _ = opaque_login_finish(
                state, self._password, tried.ke2, hazmat_identity_ksf=True
            )
        except OpaqueOpenError as error:
            raise RequestFailedError("KE2 does not open") from error
        seed = sealing.open_proof_seed(export_key, tried.registration_id, tried.proof_box)
        attempt = attempt_id(tried.record_id, ke1)
        message = prove_message(
            self._connection.cluster_id, tried.registration_id, tried.era, attempt
        )
        path = f"/v1/attempts/{b64u_encode(attempt)}/proof"
        proof = ProofBody(body.ke1, tried.era, Signature(ed25519_sign(seed, message)))
        proven = decode(ProofAnswer, await self._send(url, path, proof))
        key = sealing.open_backup_key(export_key, tried.registration_id, proven.wrapped_key)
        if key != self._key:
            raise RequestFailedError("another key came back")

    async def _send(self, url: str, path: str, body: Struct, method: str = "POST") -> bytes:
        return await self._session.request(method, url, path, self._token, encode(body))
