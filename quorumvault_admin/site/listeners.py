"""The ports of a machine's programs: whether they can be used, and whether a program answers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault_admin import local_node
from quorumvault_admin.doctor import gather
from quorumvault_admin.errors import ConflictError, UnreachableError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from quorumvault_admin.doctor.facts import PortFacts
    from quorumvault_admin.site.host import Listener


def require_usable(
    wanted: Iterable[Listener], last: Sequence[tuple[str, int]], runs: Callable[[str], bool]
) -> None:
    """Refuse an address that the machine lacks, or a port that another program has.

    A program that runs has the ports of `last`, the addresses of its last start. If one of those is
    free, somebody has started it by hand since, and any port may be its own.
    """
    are_known = bool(last) and all(_bind(each).taken for each in last)
    for each in wanted:
        found = _bind(each.address)
        problem = f"the service {each.program} cannot listen on {found.address} ({found.error})"
        if found.error and not found.taken:
            raise ConflictError(f"{problem}: correct {each.setting}")
        may_be_own = not are_known or any(port == each.address[1] for _, port in last)
        if found.taken and not (may_be_own and runs(each.program)):
            step = f"stop the program that 'sudo ss -ltnp' shows there, or change {each.setting}"
            raise ConflictError(f"{problem}: {step}")


def _bind(address: tuple[str, int]) -> PortFacts:
    return gather.ports({"": address})[0]


def answers(listener: Listener) -> bool:
    """Whether an HTTP server is there."""
    try:
        local_node.get(listener.address, "/-/ready")
    except UnreachableError:
        return False
    return True
