"""Tests a tenant's real sign-in, by sending the vault a token for a test account.

A command of the operator's choice prints the token. Without this test, a broken sign-in would look
the same as a time without users. The call is `status`, which costs no guess and needs no password.
Neither the token nor any text from the vault reaches a log or a metric (I11).
"""

from __future__ import annotations

import asyncio
import threading
import time
from dataclasses import dataclass
from enum import StrEnum
from typing import TYPE_CHECKING, Final

import jwt

from cluster.threads import start_threads
from quorumvault.errors import Denied, Unavailable, VaultError
from quorumvault.vault import AsyncVault

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.connection import ConnectionFile

ROUND_S: Final = 60.0
COMMAND_S: Final = 20.0
"""The time limit of a token command."""
REUSE_S: Final = 170.0
"""How long a token is reused, which is three rounds. That reduces the load on the issuer, and still
shows a change within minutes."""
EXPIRY_MARGIN_S: Final = 30.0
"""A token that expires this soon is not reused, because a node's clock may be ahead."""
RETRY_ROUNDS: Final = (1, 2, 4, 8, 16, 32)
HOURLY_ROUNDS: Final = 60
"""A failing token command is retried after the numbers of rounds in RETRY_ROUNDS, and then at every
multiple of this number, which is hourly. An issuer may block a user who keeps failing, as Auth0
does at the tenth failure."""

CHECKS: Final = frozenset(
    {"token", "crit", "iss", "alg", "kid", "signature", "sub", "aud", "exp", "iat", "nbf", "scope"}
    | {"device", "auth_time"}
)
"""The names of token checks that may be used as a metric's label. Other names are not used, because
a malicious node could send the token itself as the name."""


class SignInStep(StrEnum):
    """The steps of a test of a tenant's sign-in, in their order."""

    COMMAND = "command"
    TOKEN = "token"  # noqa: S105 - the name of a step
    KEY = "key"


@dataclass(frozen=True)
class SignInResult:
    """The result of one test of the sign-in. If `failed` is None, every step has passed."""

    failed: SignInStep | None = None
    check: str = ""
    """The name of the vault's check that the token failed, such as "exp"."""
    text: str = "the test account's token is accepted, and the account has a key"

    @property
    def passed(self) -> list[SignInStep]:
        """The steps before the one that failed."""
        steps = list(SignInStep)
        return steps if self.failed is None else steps[: steps.index(self.failed)]


class SignIn:
    """The test account of one tenant.

    `fetch` runs the token command, and ends it once the event is set. If it gets no token, it
    raises `Denied` with a text that repeats nothing of the command or its output.
    """

    def __init__(
        self,
        tenant: str,
        fetch: Callable[[threading.Event], str],
        clock: Callable[[], float] = time.time,
    ) -> None:
        self.tenant = tenant
        self._fetch = fetch
        self._clock = clock
        # Name lookups use the event loop's pool, which hanging commands would fill.
        self._thread = start_threads("token-command")
        self._token = ""
        self._reusable_s = (0.0, 0.0)
        """The start and the end of the period in which `_token` may be reused."""
        self._refused = ""
        self._rounds_without_token = 0

    async def round(self, connection: ConnectionFile, timeout_s: float) -> SignInResult | None:
        """Try the sign-in once. Return None if the round was skipped or is inconclusive."""
        is_fresh = not self._reusable_s[0] <= self._clock() < self._reusable_s[1]
        if is_fresh:
            waited = self._rounds_without_token
            self._rounds_without_token += 1
            if waited % HOURLY_ROUNDS and waited not in RETRY_ROUNDS:
                return None
            if problem := await self._renew():
                return SignInResult(SignInStep.COMMAND, text=problem)
            self._rounds_without_token = 0
        vault = AsyncVault(
            **connection.arguments, token=lambda: self._token, state_file=None, timeout_s=timeout_s
        )
        try:
            async with vault:
                status = await vault.status()
        except VaultError as error:
            if not (check := _failed_check(error)):
                return None  # the probe's other rounds report an outage of the vault
            self._reusable_s = (0.0, 0.0)
            if isinstance(error, Denied):  # Without the issuer's key, no node has judged the token.
                self._refused = self._token
            text = f"a fresh token is refused (failed check: {check})"
            return SignInResult(SignInStep.TOKEN, check, text) if is_fresh else None
        if status.state != "active":
            self._reusable_s = (0.0, 0.0)  # only a fresh token shows that `sub` is right again
            return SignInResult(SignInStep.KEY, text="the test account has no key")
        return SignInResult()

    async def _renew(self) -> str:
        """Fetch a fresh token. Return the reason if that fails, and otherwise ""."""
        stop = threading.Event()
        try:
            token = await asyncio.wrap_future(self._thread.submit(self._fetch, stop))
        except Denied as error:
            return str(error)
        finally:
            stop.set()
        if token == self._refused:
            return "--token-command printed a token that was refused before; it must sign in anew"
        now = self._clock()
        self._token = token
        self._reusable_s = now, min(now + REUSE_S, _expiry_s(token) - EXPIRY_MARGIN_S)
        return ""


def _expiry_s(token: str) -> float:
    """Return the Unix time at which the token expires, or 0 if it does not say.

    The signature is not verified here, because the vault does that.
    """
    try:
        expiry = jwt.decode(token, options={"verify_signature": False}).get("exp")
    except jwt.InvalidTokenError:
        return 0.0
    return min(expiry, 2**53) if isinstance(expiry, int | float) and expiry > 0 else 0.0


def _failed_check(error: VaultError) -> str:
    """The check for which the vault refused the token, or an empty string for any other error."""
    if isinstance(error, Unavailable) and error.reason == "issuer-unavailable":
        return error.reason
    if not isinstance(error, Denied):
        return ""
    return error.check if error.check and error.check in CHECKS else "other"
