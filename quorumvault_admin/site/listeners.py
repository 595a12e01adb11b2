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
    """Refuse an address that the machine does not have, or a port that another program uses.

    A port that is in use is accepted if the vault's own program may be what holds it. That program
    must be running, which `runs` tells, and the port must be in `last`, the addresses recorded at
    the last start of the programs.

    If an address in `last` is free, the programs no longer run as they were started then. A running
    program must have been restarted by hand, perhaps with other ports. In that case, or if `last`
    is empty, a running program is assumed to hold whichever port it wants.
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
    """Whether an HTTP server answers at the listener's address."""
    try:
        local_node.get(listener.address, "/-/ready")
    except UnreachableError:
        return False
    return True
