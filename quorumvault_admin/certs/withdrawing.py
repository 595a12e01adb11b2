"""Withdraws operators' certificates, without the CA's key (crypto.md, Withdrawals)."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.transport.certificates import SERVICES_OPERATOR, is_own_authority
from node import withdrawals
from quorumvault_admin.audit.commands import FILE_NAME, record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.certs.issuing import check_name
from quorumvault_admin.client import CALL_TIMEOUT_S, AdminClient, CallRefused
from quorumvault_admin.clock import NodeClocks, describe_offset, own_clock
from quorumvault_admin.directory import FILE_ERRORS, exclusive, load
from quorumvault_admin.errors import DegradedError, translating
from quorumvault_engines.inputs.keys import read_certificates
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from pathlib import Path
    from uuid import UUID

    from node.withdrawals import Withdrawals
    from quorumvault_admin.clock import ClockCheck

NOTABLE_OFFSET_S: Final = 60.0
"""A withdrawal warns of a larger difference between the clocks, and waits for a smaller one."""


@translating(FILE_ERRORS)
def withdraw(
    directory: Path, names: Sequence[str], clock: ClockCheck, report: Callable[[str], None]
) -> None:
    """Withdraw the certificates of the operators in `names`, so that all nodes refuse them.

    The names are added to the cluster directory's list of withdrawals, which is then sent to every
    node. A node that does not receive the list is reported. The error for that node is raised only
    after the list has been sent to all other nodes.
    """
    for name in names:
        check_name(name)
    with exclusive(directory):
        cluster = load(directory)
        client = AdminClient.from_directory(directory, cluster.nodes)
        new = {}
        if names:
            clock.against_nodes(statuses := client.statuses())
            behind_s = 0.0 if clock.trusted else NodeClocks.of(statuses).agreed_s
            _warn(directory, cluster.cluster_id, names, clock.warn)
            record_command(directory, "certs withdraw", operators=" ".join(names))
            new = dict.fromkeys(names, _time_of_withdrawal(behind_s, clock.warn))
        ours = withdrawals.add(directory, new)
        # The new names come first, because a node's trail records only the beginning of a body.
        answers = _send(client, new | ours, client.nodes)
        if (merged := withdrawals.add(directory, _shared(answers.values()))) != ours:
            learned = sorted({name for name, _ in merged.items() - ours.items()})
            report(f"The nodes have also withdrawn {', '.join(learned)}.")
            behind = [n for n, each in answers.items() if isinstance(each, dict) and each != merged]
            answers |= _send(client, merged, behind)
    # A certificate that this machine issues next must not be dated before the withdrawal.
    if 0 < (wait_s := max(new.values(), default=0) - time.time()) <= NOTABLE_OFFSET_S + 1:
        time.sleep(wait_s)
    for node, answer in answers.items():
        if isinstance(answer, str):
            report(f"{client.label(node)} {answer}")
        elif extra := sorted(name for name, _ in answer.items() - merged.items()):
            report(f"{client.label(node)} has the list, and alone withdraws {', '.join(extra)}")
        else:
            report(f"{client.label(node)} has the list")
    if failed := [str(node) for node, answer in answers.items() if isinstance(answer, str)]:
        raise DegradedError(
            f"node {', '.join(failed)} may still accept withdrawn certificates: remove the cause "
            f"above, then run 'quorumvault certs withdraw {shell_word(directory)}'"
        )


def _time_of_withdrawal(behind_s: float, warn: Callable[[str], None]) -> int:
    """Return the later of this machine's time and the nodes', which is `behind_s` ahead of it.

    An earlier time would spare a certificate that a machine with the right time has just issued.
    """
    if abs(behind_s) > NOTABLE_OFFSET_S:
        warn(
            f"{own_clock()} is {describe_offset(-behind_s)} those of the nodes, so a new "
            "certificate that is issued within that time is refused too: set the wrong clock"
        )
    # A certificate's date has whole seconds, so the present second is included.
    return int(time.time() + max(0.0, behind_s)) + 1


def _warn(
    directory: Path, cluster_id: UUID, names: Sequence[str], warn: Callable[[str], None]
) -> None:
    """Warn if the withdrawal may not have the intended effect.

    An external CA may issue new certificates, and a name may be misspelt. The withdrawal may also
    lock out the directory's own operator or the backup service.
    """
    if not all(map(is_own_authority, read_certificates(directory / "ca.pem", "CA certificate"))):
        warn(
            f"revoke the credentials of {', '.join(names)} at the external CA first, or they can "
            "get new certificates. If you have not, do that now, and repeat this command"
        )
    own = key_pair.operator_of(directory / "operator" / key_pair.CERT_NAME, cluster_id).name
    trail = directory / FILE_NAME
    recorded = trail.read_bytes() if trail.exists() else b""
    for name in names:
        if name == own:
            renew = f"quorumvault certs renew {shell_word(directory)} --operator {name}"
            warn(f"this withdraws the directory's own certificate: replace it with '{renew}'")
        elif name == SERVICES_OPERATOR:
            warn("backups stop until their service has a new certificate (docs/operate/access.md)")
        elif f'"operator-{name}"'.encode() not in recorded:
            warn(f"{trail} records no certificate for {name}: check the spelling")


def _send(
    client: AdminClient, ours: Withdrawals, nodes: Iterable[int]
) -> dict[int, Withdrawals | str]:
    """Send the withdrawals `ours` to the nodes, which merge them with their own.

    Return for each node either all withdrawals that it now has, or an error text.
    """

    def send(node: int) -> tuple[int, Withdrawals | str]:
        body = msgspec.json.encode(ours)
        answer = client.call(node, "POST", withdrawals.PATH, body, CALL_TIMEOUT_S)
        if isinstance(answer, CallRefused) and answer.code == "not-found":
            return node, "runs a release that cannot withdraw certificates: upgrade it"
        if not isinstance(answer, bytes):
            verb = "refuses" if isinstance(answer, CallRefused) else "does not answer"
            return node, f"{verb}: {answer.reason}"
        try:
            return node, msgspec.json.decode(answer, type=withdrawals.Withdrawals)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return node, "answers with something that is no list"

    with ThreadPoolExecutor(len(client.nodes)) as pool:
        return dict(pool.map(send, nodes))


def _shared(answers: Iterable[Withdrawals | str]) -> Withdrawals:
    """Return the withdrawals of operators' certificates that at least two nodes report.

    One node is not enough, because a compromised node must not be able to lock an operator out.
    """
    times: dict[str, list[int]] = {}
    for answer in answers:
        for name, at in () if isinstance(answer, str) else answer.items():
            times.setdefault(name, []).append(at)
    return {name: sorted(each)[-2] for name, each in times.items() if len(each) > 1}
