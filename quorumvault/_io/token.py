"""Gets the bearer token of one call from the application, and checks its form."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import re
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias

from quorumvault._io.threads import in_own_thread
from quorumvault._values.wire import decode_problem
from quorumvault.errors import Denied
from quorumvault_engines.api import LARGEST_TOKEN_BYTES, Code

Token: TypeAlias = str | Callable[[], str] | Callable[[], Awaitable[str]]

_TOKEN: Final = re.compile(r"(?:[Bb]earer +)?([!-~]+)")
_EARLY_WAKE_S: Final = 0.02
"""A timer can end early by one tick of the clock, which is 16 ms on Windows."""


@dataclass(frozen=True, slots=True, repr=False)
class NamedToken:
    """A token, and the name of the account for which the app has given it."""

    source: Token
    account: str

    async def __call__(self) -> str:
        """The token."""
        return await get_token(self.source)


class SelfSigned:
    """A token function that signs tokens itself, each of which counts as a new sign-in."""

    __slots__ = ()

    def with_undo(self) -> Token:
        """Return a token function whose tokens also have the scope `vault:undo`."""
        raise NotImplementedError


async def await_new_sign_in(source: object, refusal: bytes) -> None:
    """If the vault has asked for a new sign-in, wait until a self-signed token counts as one.

    That is at the next full second, because the vault compares sign-ins in whole seconds
    (state-machine.md, Sign-ins).
    """
    if isinstance(source, SelfSigned) and decode_problem(refusal).code == Code.SIGN_IN_REQUIRED:
        next_second = int(time.time()) + 1
        await asyncio.sleep(next_second - time.time() + _EARLY_WAKE_S)


async def get_token(source: Token) -> str:
    """Get the bearer token from the app's text or function, and check its form.

    A function that is not async runs in a thread, because it may wait for a server.

    Raises:
        Denied: the value does not have the form of a token.

    """
    token: object = source
    if callable(token):
        token = token() if inspect.iscoroutinefunction(token) else await _in_own_thread(token)
    if inspect.isawaitable(token):
        token = await token
    if not isinstance(token, str):
        raise Denied(f"the token is {type(token).__name__}, not text: check where it comes from")
    match = _TOKEN.fullmatch(token.strip().removeprefix("\ufeff"))
    if match is None:
        raise Denied(
            "the token is empty, or has spaces, line breaks or characters other than ASCII in it:"
            " check where it comes from"
        )
    if len(match[1]) > LARGEST_TOKEN_BYTES:
        raise Denied(
            f"the token has {len(match[1])} bytes, and no vault takes over {LARGEST_TOKEN_BYTES}"
            " (max_token_bytes): have its issuer leave out claims, such as groups"
        )
    return match[1]


async def _in_own_thread(function: Callable[[], object]) -> object:
    in_context = partial(contextvars.copy_context().run, function)
    return await in_own_thread(in_context, "quorumvault-token")
