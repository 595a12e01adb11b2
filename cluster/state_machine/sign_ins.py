"""Limits the guesses that the tokens of one sign-in can make (state-machine.md, Sign-ins).

Only times of the token's issuer are compared, so the result is the same on every node (I8, I10).
The rule refuses guesses and never grants one: the list of attempts alone keeps I1.
"""

from msgspec import Struct

from cluster.state_machine.commands import Counter, SignIn


class SignIns(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """What a record remembers about the sign-ins whose tokens have made guesses.

    A sign-in is identified by the `auth_time` of its tokens; 0 means none.
    """

    blocked_through: Counter = 0
    """Sign-ins at or before this time may not guess. A proof does not lower it."""
    latest: Counter = 0
    """The latest sign-in among the counted guesses."""
    guesses: Counter = 0
    """Guesses since the last proof, or since `blocked_through` rose."""


def admit(known: SignIns, sign_in: SignIn, remaining: int) -> SignIns | None:
    """Count one more guess and return the new `SignIns`, or None if the user must sign in again.

    A new sign-in is needed once `max_guesses` are used up. It is also needed for the account's last
    `remaining` guess, if `known` has already counted a guess. Otherwise one token could destroy a
    key that has few guesses left, as all keys have after a restore.
    """
    if known.guesses >= sign_in.max_guesses or (known.guesses and remaining == 1):
        known = SignIns(blocked_through=known.latest)
    if sign_in.auth_time <= known.blocked_through:
        return None
    return SignIns(known.blocked_through, max(known.latest, sign_in.auth_time), known.guesses + 1)
