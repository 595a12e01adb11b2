"""Sorts the doctor's findings, so that the reasons why a node cannot start come first.

A failure that may only result from such a reason loses its advice, which would mislead. This module
does no I/O.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from quorumvault_admin.doctor.facts import Finding, Level

if TYPE_CHECKING:
    from collections.abc import Iterable

    from node.startup.checks import Cause

_DISK: Final = ("data directory", "file system")
_TLS: Final = ("file tls.ca_file", "file tls.cert_file", "file tls.key_file", "data directory")
DEPENDS_ON: Final = {
    "cluster file": ("file cluster_file",),
    "fsync": _DISK,
    "move": _DISK,
    "certificate": _TLS,
    "certificate key": (*_TLS, "certificate"),
    "certificate names": (*_TLS, "certificate"),
    "HSM": ("file hsm.module", "file hsm.pin_file", "HSM files", "data directory"),
    "HSM stamp": (*_DISK, "HSM files", "certificate"),
}
"""Maps each check to the checks whose failure may be the cause of its own failure. For example, the
certificate and the HSM token may be on the same disk as the data directory, and a certificate for
another node may mean that `node_id` is wrong."""


def by_cause(causes: Iterable[Cause], findings: Iterable[Finding]) -> list[Finding]:
    """Return the reasons why the node cannot start, and then the findings of the other checks."""
    first: dict[str, Finding] = {}
    for cause in causes:
        parts = re.fullmatch(r"(?s)(.*)[:;] (.*)", cause.line)
        found, step = parts.groups() if parts else (cause.line, "")
        first.setdefault(cause.check, Finding(Level.FAIL, cause.check, found, step))
    ordered = [*first.values(), *(each for each in findings if each.check not in first)]
    failed: list[str] = []
    for at, each in enumerate(ordered):
        if each.level is Level.FAIL:
            earlier = [name for name in failed if name in DEPENDS_ON.get(each.check, ())]
            if earlier:
                found = f"cannot be judged until the check '{earlier[0]}' passes"
                ordered[at] = Finding(Level.FAIL, each.check, found)
            elif each.check in first:
                failed.append(each.check)
    return ordered
