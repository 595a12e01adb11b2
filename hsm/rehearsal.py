"""Tests a token with throwaway keys, before the real keys of a seat are decrypted.

This *rehearsal* creates as many keys as the node will have, and then writes and replaces a stamp.
So it finds a device that is too full, but needs no more room than the node.
"""

from __future__ import annotations

import secrets
import time
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final

from hsm import stamps, yubihsm
from hsm.errors import HsmRefused
from hsm.key_names import KEY_BYTES
from hsm.prf import CHECK_MESSAGE, check_value
from hsm.probe import SELF_TEST, check_device, check_key
from hsm.return_codes import FUNCTION_REJECTED

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from hsm.calls import Handle
    from hsm.token import OpenToken
    from hsm.undo import Created

_KEY_PREFIX: Final = "rehearsal/"
STAMP: Final = f"{stamps.LABEL}/rehearsal"


def is_throwaway(name: str) -> bool:
    """Whether this is the name of an object that exists only during a rehearsal."""
    return name in (SELF_TEST, STAMP) or name.startswith(_KEY_PREFIX)


def rehearse(token: OpenToken, created: Created, *, imports: int, shards: int) -> float:
    """Test the token with throwaway keys, and return the milliseconds that writing a stamp takes.

    The test imports `imports` keys, and writes a stamp of the size for `shards` shards. It begins
    by removing what an interrupted test has left. Raises HsmError.
    """
    with created.undone_on_error(token):
        for name in sorted(filter(is_throwaway, token.key_names())):
            created.claim(name)
            with _advising(token, yubihsm.STAMP_RIGHTS if name == STAMP else yubihsm.KEY_RIGHTS):
                created.remove(token, name)
        with _advising(token, yubihsm.KEY_RIGHTS):
            self_test(token, created)
            names = _make_keys(token, created, imports)
        with _advising(token, yubihsm.STAMP_RIGHTS):
            created.claim(STAMP)
            stamps.write(token, stamps.trial_data(shards), STAMP)
            begun = time.perf_counter()
            stamps.write(token, stamps.trial_data(shards), STAMP)  # It needs room for two.
            stamp_ms = (time.perf_counter() - begun) * 1000
            created.remove(token, STAMP)
        for name in names:
            created.remove(token, name)
    return stamp_ms


def self_test(token: OpenToken, created: Created) -> None:
    """Test the device's HMAC and random numbers, and remove any test key left on the token."""
    created.claim(SELF_TEST)
    check_device(token, may_write=True)
    created.remove(token, SELF_TEST)


def _make_keys(token: OpenToken, created: Created, imports: int) -> list[str]:
    """Import `imports` throwaway keys and generate one more; return all their names.

    One imported key and the generated key are then used as a node would use them.
    """
    value = secrets.token_bytes(KEY_BYTES)
    *imported, generated = names = [f"{_KEY_PREFIX}{number}" for number in range(imports + 1)]
    for name in imported:
        created.add(token, name, partial(token.import_key, name, value, on_token=True))
    created.add(token, generated, partial(token.generate_key, generated))

    def protected(name: str) -> Handle:
        key = token.find_key(name)
        token.check_protected(name, key)
        return key

    def use() -> None:
        check_key(token, imported[0], protected(imported[0]), check_value(value))
        token.sign(protected(generated), CHECK_MESSAGE)

    token.calls.read_back(use)
    return names


@contextmanager
def _advising(token: OpenToken, rights: Mapping[str, str]) -> Iterator[None]:
    """If a YubiHSM denies a call in the `with` block, name the missing capability in the error.

    The errors of other devices keep their general advice.
    """
    try:
        yield
    except HsmRefused as error:
        is_denied = error.code in (FUNCTION_REJECTED, None) and error.function in rights
        if token.model != yubihsm.MODEL or not is_denied:
            raise
        step = f"give the PIN's authentication key the capability {rights[error.function]}"
        raise HsmRefused(error.what, step, error.code, error.function) from error
