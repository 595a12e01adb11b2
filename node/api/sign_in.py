"""Checks the age of a caller's sign-in, and asks for a new one (RFC 9470; docs/apps/tokens.md).

The other limit, on the guesses of one sign-in, is in `cluster.state_machine.sign_ins`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.api.next_steps import NEW_SIGN_IN, repair
from node.problems import Charged, Code, Problem
from node.refusals import SIGN_IN_REASONS

if TYPE_CHECKING:
    from node.api.context import CallContext
    from node.api.tokens import Caller


def why_not_recent(caller: Caller, now: float) -> str | None:
    """Return the key of SIGN_IN_REASONS for which the tenant refuses this sign-in, or None."""
    limits = caller.limits
    if caller.auth_time is None:
        return "missing" if limits.enabled else None
    too_old = limits.max_auth_age_s is not None and now - caller.auth_time > limits.max_auth_age_s
    return "age" if too_old else None


def require_recent(context: CallContext, caller: Caller) -> None:
    """Refuse the caller unless the user has signed in recently enough.

    This applies to a proof whose era has passed, and to calls that replace or delete the key.

    Raises:
        Problem: 401 sign-in-required.

    """
    if reason := why_not_recent(caller, context.replica.clock()):
        raise refusal(context, caller, reason)


def explain(caller: Caller, reason: str) -> tuple[str, str]:
    """Return the cause and the next step for a key of SIGN_IN_REASONS."""
    # An issuer that keeps the session may give the new sign-in to a stolen refresh token too.
    step = f"the user must sign out at the issuer, then {NEW_SIGN_IN}"
    if reason == "missing":
        ask = (
            "have its issuer send it (some need max_age), or the operator must set auth_time_claim"
        )
        step = repair("app", ask, useless=NEW_SIGN_IN)
    cause = SIGN_IN_REASONS[reason].format(limits=caller.limits)
    return f"{caller.auth_time_claim}: {cause}", step


def refusal(
    context: CallContext,
    caller: Caller,
    reason: str,
    charged: Charged = Charged.NO,
    guesses_remaining: int | None = None,
) -> Problem:
    """Count a refused sign-in in the metrics, and return the problem that asks for a new one."""
    context.metrics.tenant_sign_in_refusals.labels(caller.tenant, reason).inc()
    cause, step = explain(caller, reason)
    return Problem(
        Code.SIGN_IN_REQUIRED,
        cause,
        next_step=step,
        charged=charged,
        guesses_remaining=guesses_remaining,
        claim=caller.auth_time_claim,
    )
