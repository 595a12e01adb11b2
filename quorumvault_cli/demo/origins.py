"""Reads `--origin`: the origin of a page on this machine, written as a browser sends it."""

from __future__ import annotations

import re
from typing import Final

from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import is_loopback, join_address, parse_address

_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_URL: Final = re.compile(r"(https?)://([^/?#]*)(.*)", re.DOTALL)
_WEB_VIEWS: Final = ("capacitor://localhost", "tauri://localhost")
"""The origins of apps that show their own files in a web view."""
_EXAMPLE: Final = "http://localhost:5173"


def parse_origin(text: str) -> str:
    """The origin, without a default port or a final slash; raises InputError with the cause."""
    text = text.strip().lower()
    if (origin := text.removesuffix("/")) in _WEB_VIEWS:
        return origin
    if "@" in text:  # The text may have a password, so the message does not repeat it.
        raise InputError(f"--origin has a user name; write it like {_EXAMPLE}")
    what = f"--origin {text.partition('?')[0][:100]!r}"
    if "*" in text or "," in text:
        raise InputError(
            f"{what}: wildcards and lists are not allowed; repeat --origin for each page"
        )
    if text == "null" or text.startswith("file:"):
        raise InputError(
            f"{what}: a page that is opened as a file has no origin; serve its folder, for"
            " example with 'python3 -m http.server 5173 --bind 127.0.0.1'"
        )
    url = _URL.fullmatch(text)
    if url is None:
        raise InputError(
            f"{what} must begin with http:// or https://, like {_EXAMPLE}, or be"
            f" {' or '.join(_WEB_VIEWS)}"
        )
    scheme, address, rest = url.groups()
    if address.partition(":")[0].endswith("."):
        raise InputError(
            f"{what}: the host ends with a dot; leave it out here and in the page's address"
        )
    default_port = f":{_DEFAULT_PORTS[scheme]}"
    has_port = ":" in address.rpartition("]")[2]
    host, port = parse_address(address if has_port else address + default_port, what)
    if not (is_loopback(host) or host.endswith(".localhost")):
        raise InputError(
            f"{what}: the demo gives its test tokens only to pages on this machine; open the page"
            f" at {scheme}://localhost:{port}, and give that origin"
        )
    origin = f"{scheme}://{join_address(host, port)}".removesuffix(default_port)
    if rest not in {"", "/"}:
        raise InputError(f"{what}: an origin has no path or query; write {origin}")
    return origin
