"""The advice at the end of a token's refusal: who must act, and how (docs/apps/tokens.md).

"The app" includes its server and its issuer of tokens. SDKs up to 0.10.0 append their own advice
to a refusal unless its detail contains that advice. So where a new token is no remedy, the detail
says so in the words of those SDKs.
"""

from __future__ import annotations

from typing import Final, Literal

Actor = Literal["user", "app", "operator"]

FRESH_TOKEN: Final = "get a fresh token with the scope of this call"  # noqa: S105 - no secret
NEW_SIGN_IN: Final = "sign in again and repeat the call with the new token"
APP_RENEWS: Final = f"the app must {FRESH_TOKEN}"


def repair(actor: Actor, step: str, useless: str = FRESH_TOKEN) -> str:
    """Return the advice for a mistake that a new token from the same issuer would not fix."""
    return f"the {actor} must {step}. Until then, it does not help to {useless}"


def renew_or_repair(step: str) -> str:
    """The next step for a mistake that may be in this token only, or in the tenant's settings."""
    return f"{APP_RENEWS}. If that is refused too, the operator must {step}"


def repair_or_weaken(at_issuer: str, setting: str, risk: str) -> str:
    """The next step if a setting would also admit the token, but only at a risk."""
    step = f"have its issuer {at_issuer}, or the operator must {setting} (then {risk})"
    return repair("app", step)
