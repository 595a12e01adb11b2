"""Limits the guesses that the tokens of one sign-in can make (state-machine.md, Sign-ins).

Only times of the token's issuer are compared, so the result is the same on every node (I8, I10).
The rule refuses guesses and never grants one: the list of attempts alone keeps I1.
"""

from msgspec import Struct

from cluster.state_machine.commands import Counter, SignIn


class SignIns(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """What a record remembers of the sign-ins that guessed; times are `auth_time`, or 0."""

    blocked_through: Counter = 0
    """Sign-ins at or before this time may not guess. A proof does not lower it."""
    latest: Counter = 0
    """The latest sign-in among the counted guesses."""
    guesses: Counter = 0
    """Guesses since the last proof, or since `blocked_through` rose."""


def admit(known: SignIns, sign_in: SignIn, remaining: int) -> SignIns | None:
    """Return the state after one more guess, or None if that needs a later sign-in.

    So does the last of the `remaining` guesses. Otherwise one token could destroy a key that has
    few guesses left, as all keys have after a restore.
    """
    if known.guesses >= sign_in.max_guesses or (known.guesses and remaining == 1):
        known = SignIns(blocked_through=known.latest)
    if sign_in.auth_time <= known.blocked_through:
        return None
    return SignIns(known.blocked_through, max(known.latest, sign_in.auth_time), known.guesses + 1)
