"""Lets pages of the configured origins call the API (the CORS protocol of the Fetch standard).

This is no access control: the token is. The API has no cookies, so credentials are not allowed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection

    from aiohttp import web

_PREFLIGHT: Final = {
    "Access-Control-Allow-Methods": "GET, POST, PUT, DELETE",
    # A page's monitoring may add any header. The wildcard does not cover Authorization.
    "Access-Control-Allow-Headers": "Authorization, Content-Type, X-Request-Id, *",
    "Access-Control-Max-Age": "600",
}
_ANSWER: Final = {
    "Access-Control-Expose-Headers": (
        "Date, Retry-After, WWW-Authenticate, X-Request-Id, X-Vault-Node"
    )
}


def is_preflight(request: web.BaseRequest) -> bool:
    """Whether this is a CORS preflight, in which a browser asks if it may send a request."""
    return request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers


def headers(request: web.BaseRequest, origins: Collection[str]) -> dict[str, str]:
    """The headers for any answer to this request; none unless its origin is allowed."""
    origin = request.headers.get("Origin", "")
    if origin not in origins:
        return {}
    allowed = {"Access-Control-Allow-Origin": origin, "Vary": "Origin"}
    return allowed | (_PREFLIGHT if is_preflight(request) else _ANSWER)
