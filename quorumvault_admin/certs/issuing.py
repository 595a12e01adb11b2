"""Issues certificates and their keys, into a new folder or in place of the present ones.

A renewal works in a cluster's directory, or on a holder's own machine.
"""

from __future__ import annotations

import datetime as dt
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import load
from cluster.transport.certificates import (
    OPERATOR_NAME,
    SERVICES_OPERATOR,
    CertificateError,
    OperatorIdentity,
)
from node.config.files import ConfigError
from node.config.tls_files import due_at
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import holders, key_pair
from quorumvault_admin.certs.sign_command import SignCommand
from quorumvault_admin.clock import STRICT, ClockCheck
from quorumvault_admin.create import write_pair
from quorumvault_admin.directory import FILE_ERRORS, exclusive
from quorumvault_admin.errors import ConflictError, InvalidInputError, translating
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import read_certificates

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path
    from uuid import UUID

    from cluster.transport.certificates import Issued, Role
    from quorumvault_admin.certs.holders import Holder

_FILE_ERRORS: Final = {**FILE_ERRORS, ConfigError: InvalidInputError}


@dataclass(frozen=True)
class Outcome:
    """Whether a holder's certificate was renewed, and the dates of its current certificate."""

    holder: Holder
    renewed: bool
    not_after: dt.datetime
    due_at: dt.datetime


@dataclass(frozen=True, kw_only=True)
class Renewal:
    """The settings of one renewal. The public methods differ in where they find the files."""

    authority_key: Path | None
    sign_command: str | None
    """A command that asks an external authority to sign. It is used instead of `authority_key`."""
    days: int | None
    """How long the new certificates are valid. None gives each holder its default."""
    if_due: bool
    clock: ClockCheck = STRICT
    report: Callable[[Outcome], None]
    """Called after each certificate, so that a later failure does not hide what was done."""

    @translating(_FILE_ERRORS)
    def in_directory(
        self, directory: Path, node: int | None, operator: str | None, folder: Path | None
    ) -> list[Outcome]:
        """Renew the certificates that `holders.in_directory` selects with these arguments."""
        with exclusive(directory):
            found = holders.in_directory(directory, node, operator, folder)
            if folder:
                found[0].check_owner()
            sign = self._signer(directory / "ca.pem", directory)
            self._check_clock(found, *key_pair.issued_in(directory))
            return [self._renew(each, sign, directory) for each in found]

    @translating(_FILE_ERRORS)
    def of_config(self, path: Path) -> list[Outcome]:
        """Renew the node's certificate that a node.toml names."""
        return self._in_place(*holders.of_config(path))

    @translating(_FILE_ERRORS)
    def of_connection(self, path: Path) -> list[Outcome]:
        """Renew the operator's certificate that a connection file names."""
        return self._in_place(*holders.of_connection(path))

    def _in_place(self, holder: Holder, ca: Path) -> list[Outcome]:
        with exclusive(holder.cert.parent):
            holder.check_owner()
            sign = self._signer(ca, None)
            self._check_clock([holder])
            return [self._renew(holder, sign, None)]

    def _check_clock(self, found: list[Holder], *others: Path) -> None:
        if self.sign_command is None:  # An external CA has its own clock.
            issues = not self.if_due or any(each.is_due() for each in found)
            clock = self.clock.refusing_only(when=issues)
            key_pair.check_clock(clock, *(each.cert for each in found), *others)

    def _signer(self, ca: Path, directory: Path | None) -> Callable[[Holder, int], Issued]:
        """Return a function that issues a holder's certificate for a given number of days.

        The function uses either the CA's key or the command of --sign-command. The key is loaded,
        or the command looked up, even if no certificate is due. A scheduled renewal with a wrong
        path then fails on its first run, and not months later when the certificate is about to
        expire.
        """
        key, command = self.authority_key, self.sign_command
        if command is not None and key is None:
            return SignCommand(command, read_certificates(ca, "CA certificate")).issue
        if command is None and key is not None:
            authority = key_pair.read_authority(ca, key)
        elif command is None and directory is not None:
            authority = key_pair.read_authority(ca, directory / "offline" / "ca.key")
        else:
            raise InvalidInputError("give either --sign-command or --authority-key")
        return lambda holder, days: holder.issue(authority, days)

    def _renew(
        self, holder: Holder, sign: Callable[[Holder, int], Issued], directory: Path | None
    ) -> Outcome:
        """Renew one certificate, and record that in the audit trail of `directory` if given."""
        key_pair.complete(holder.cert, holder.key)
        renewed = not self.if_due or holder.is_due()
        if renewed:
            days = self.days or holder.days
            issued = sign(holder, days)
            if directory is not None:
                record_command(directory, "certs renew", holder=holder.name, days=days)
            key_pair.exchange_files(holder.cert, holder.key, issued)
        chain = read_certificates(holder.cert, "certificate")
        outcome = Outcome(holder, renewed, chain[0].not_valid_after_utc, due_at(chain))
        self.report(outcome)
        return outcome


def check_name(operator: str) -> None:
    """Refuse an operator's name that no certificate can have."""
    if not OPERATOR_NAME.fullmatch(operator):
        raise InvalidInputError(
            f"--operator {operator!r}: use 1 to 63 ASCII letters, digits, dots, hyphens and "
            "underscores, as in anna.smith"
        )


@translating(FILE_ERRORS)
def issue(
    directory: Path,
    out: Path,
    *,
    node: int | None,
    operator: str | None,
    days: int | None,
    role: Role | None = None,
    authority_key: Path | None = None,
    clock: ClockCheck = STRICT,
    report: Callable[[str], None] = lambda _: None,
) -> tuple[str, int]:
    """Write the certificate and key of either a node or an operator to the folder `out`.

    An earlier pair of the same operator in `out` is replaced. `report` is told the role.

    Returns the URI in the certificate, and the number of days for which it is valid. That is less
    than `days` if the authority ends earlier.
    """
    if (node is None) == (operator is None):
        raise InvalidInputError("give either --node or --operator")
    if operator is not None:
        check_name(operator)
    elif role:
        raise InvalidInputError("only an operator has a role: leave --role out")
    cluster = load(directory / "cluster.json")
    authority = key_pair.authority(directory, authority_key, clock)
    replaced, details = None, {}
    if operator is None:
        holder, note = holders.of_node(cluster, node or 0, *key_pair.files(out)), ""
    else:
        replaced = _role_in(out, cluster.cluster_id, operator)
        role, note = _choose_role(operator, role, replaced)
        identity, details = OperatorIdentity(operator, role), {"role": role}
        holder = holders.of_operator(cluster.cluster_id, identity, *key_pair.files(out))
    days, began = days or holder.days, dt.datetime.now(dt.UTC).replace(microsecond=0)
    record_command(directory, "certs issue", holder=holder.name, days=days, **details)
    try:
        (key_pair.exchange if replaced else write_pair)(out, holder.issue(authority, days))
    except FileExistsError as error:
        raise ConflictError(f"{error.filename} exists: choose a new folder with --out") from error
    if note:
        report(note)
    left = key_pair.certificate(holder.cert).not_valid_after_utc - began
    return holder.uri, min(days, left.days)


def _role_in(folder: Path, cluster_id: UUID, name: str) -> Role | None:
    """Return the role in the folder's certificate, or None unless it belongs to this operator."""
    with suppress(InputError, CertificateError, InvalidInputError):
        return key_pair.operator_of(folder / key_pair.CERT_NAME, cluster_id, name).role
    return None


def _choose_role(name: str, wanted: Role | None, replaced: Role | None) -> tuple[Role, str]:
    """Return the role for an operator's new certificate, and a message that explains the role.

    `replaced` is the role in the operator's previous certificate, if there is one.
    """
    if name == SERVICES_OPERATOR:
        if wanted not in (None, "backup"):
            raise InvalidInputError(f"{name} always has the role backup: choose another name")
        wanted = "backup"
    role = wanted or replaced or "viewer"
    note = f"{name} has the role {role}."
    if replaced:
        note += f" The replaced certificate stays valid as {replaced} unless it is withdrawn."
    elif not wanted:
        note += " It only reads the vault's health. For more, add --role support or --role admin."
    return role, note
