"""Decides whether this device may have the last copy of its key. There is no I/O here.

The invariant: the key counts as safe only if the vault has just shown a registration that is known
to open this device's backups. Whatever is not known counts against the key. `create`, `disable`
and `status` all act on this one decision.
"""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

SavedAnswer: TypeAlias = Literal[
    "held", "gone", "exhausted", "replaced", "reverted", "move-due", "moved"
]
"""The answers that a profile can hold. Earlier releases refuse a profile with any other."""
Answer: TypeAlias = SavedAnswer | Literal["other-account"]
Safety: TypeAlias = Literal["safe", "unconfirmed", "at-risk"]

MAX_SILENCE_S: Final = 30 * 86_400
"""How long an answer counts. That outlasts an outage, and leaves time to renew a token."""


def assess(answer: Answer | None, age_s: float | None, *, superseded: bool) -> Safety:
    """Whether the backups survive the loss of this device's key.

    Args:
        answer: the vault's newest answer; None if it never gave one. A registration that the
            storage's notes name as holding this key counts as "held".
        age_s: None if the vault has answered in this call. Otherwise the age of the answer, which
            is negative if the clock was wrong then or is wrong now.
        superseded: the storage's notes show that the vault's registration holds a newer key, which
            opens this key's backups too.
    """
    is_good = answer in {"held", "move-due"} or (answer in {"replaced", "moved"} and superseded)
    if not is_good:
        return "at-risk"
    if age_s is None:
        return "safe"
    # An answer from the far future must expire too, or one wrong clock would keep it for years.
    return "unconfirmed" if abs(age_s) < MAX_SILENCE_S else "at-risk"
