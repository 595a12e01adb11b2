"""Reads a token's claims without verifying them, to find the account that a command means."""

from __future__ import annotations

import base64
import json
from typing import Final

MAX_CLAIM_DEPTH: Final = 16
"""The longest path that a tenant's `account_claim` can have."""


def claims_of(token: str) -> dict[str, object] | None:
    """Return a token's claims without verifying it, or None if it is not a JWT.

    An invalid token is not reported here, because the vault will refuse it.
    """
    try:
        claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    except (IndexError, ValueError, RecursionError):
        return None
    return claims if isinstance(claims, dict) else None


def name_in(claim: object) -> str | None:
    """Return the account name that a claim's value stands for, or None if it cannot be one."""
    return str(claim) if type(claim) in {str, int} else None


def has_name(claims: object, name: str, depth: int = MAX_CLAIM_DEPTH) -> bool:
    """Whether any of the token's claims, including nested ones, has this account name as value."""
    if isinstance(claims, dict):
        return depth > 0 and any(has_name(each, name, depth - 1) for each in claims.values())
    return name_in(claims) == name
