"""Which role may make which call to the admin listener (crypto.md, Operators)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.vault_backup.calls import BY_PATH

if TYPE_CHECKING:
    from cluster.transport.certificates import Role

RIGHTS: Final[dict[str, tuple[Role, ...]]] = {
    "GET /v1/status": ("viewer", "support", "backup"),
    "GET /v1/events": ("viewer",),
    "GET /v1/cluster": ("viewer", "backup"),
    **{f"POST {path}": ("backup",) for path in BY_PATH},
    "GET /v1/audit/history": ("support",),
    "GET /v1/audit/search": (),
    "GET /v1/config": (),
    "GET /v1/guesses": (),
    "GET /v1/audit": (),
    "POST /v1/audit/checkpoint": (),
    "POST /v1/audit/prune": (),
    "POST /v1/drain": (),
    "POST /v1/undrain": (),
    "POST /v1/leader/transfer": (),
    "POST /v1/leader/balance": (),
    "PUT /v1/cluster": (),
    "POST /v1/reload": (),
    "POST /v1/withdrawals": (),
}
"""Every call, with the roles besides `admin` that may make it."""


def roles_for(method: str, path: str) -> tuple[Role, ...]:
    """The roles that may make a call. A call that the table omits is left to `admin`."""
    return (*RIGHTS.get(f"{method} {path}", ()), "admin")
