"""Measures how fast a device is, for `hsm provision` and `doctor`."""

from __future__ import annotations

import statistics
import time
from typing import TYPE_CHECKING, Final, NamedTuple

from hsm.key_names import NODE
from hsm.prf import CHECK_MESSAGE

if TYPE_CHECKING:
    from hsm.probe import SeatKeys
    from hsm.token import OpenToken

HMACS_PER_LOGIN: Final = 10
"""A node computes six HMACs for its share, and up to two to open the record. The rest is an
allowance for health checks and stamps."""
_MOST_SAMPLES: Final = 20
_MOST_S: Final = 0.5
"""The time limit for measuring, so that a slow device gets fewer test requests."""


class Speed(NamedTuple):
    """The milliseconds that a device takes for one HMAC, and to write one stamp."""

    hmac_ms: float
    stamp_ms: float


def measure_hmac_ms(token: OpenToken, keys: SeatKeys) -> float:
    """Return the median time of an HMAC with a key on the token."""
    times: list[float] = []
    while len(times) < _MOST_SAMPLES and sum(times) < _MOST_S:
        begun = time.perf_counter()
        token.sign(keys.on_token[NODE], CHECK_MESSAGE)
        times.append(time.perf_counter() - begun)
    return statistics.median(times) * 1000


def describe_hmac(hmac_ms: float) -> str:
    """Return a text that says how many logins a second one worker can serve at this HMAC time.

    The estimate assumes that a worker makes one call to the HSM at a time.
    """
    logins = 1000 / (HMACS_PER_LOGIN * hmac_ms)
    rate = f"{logins:.1f}" if logins < 10 else f"{logins:,.0f}"
    return f"an HMAC takes {hmac_ms:.2f} ms, enough for about {rate} logins a second per worker"
