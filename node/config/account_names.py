"""Keeps a change of a `[[tenants]]` table from making its accounts unreachable by accident.

Every record id depends on `name` and `account_claim`, so changing either hides all existing
accounts. A node therefore remembers both for each issuer, and accepts a change only if it is
confirmed: the new table's `abandon_…` setting names the value in use, or that of the table in use
names the new value. A confirmation is also needed if one name vanishes and a new issuer brings
another name, which is how a changed `iss` looks, and if a new issuer replaces one that has a
different claim. The rule is symmetric, so the previous file is always accepted again, as an
automatic rollback needs.

A reload refuses an unconfirmed change. A starting node keeps the remembered values and raises the
same alarm, because a mistake that has reached all sites must not stop the vault at the next power
failure.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.storage.data_dir import IDENTITY_NAME
from node.config.tenants import Tenant
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from node.config.node_toml import NodeConfig
    from node.config.running import RunningConfig

FILE_NAME: Final = "issuers.json"


class Naming(msgspec.Struct, frozen=True):
    """The settings that determine which account a token of one issuer belongs to."""

    name: str
    account_claim: tuple[str, ...]
    abandon_name: str | None = None
    abandon_account_claim: tuple[str, ...] = ()


def namings(tenants: Iterable[Tenant]) -> dict[str, Naming]:
    """Return the `Naming` of each issuer.

    If an issuer has several tables, an `abandon_…` setting in any of them counts.
    """
    found: dict[str, Naming] = {}
    for each in tenants:
        for iss in each.issuers:
            earlier = found.get(iss, each)
            found[iss] = Naming(
                each.name,
                each.claims.account,
                each.abandon_name or earlier.abandon_name,
                each.abandon_account_claim or earlier.abandon_account_claim,
            )
    return found


def unconfirmed(before: Mapping[str, Naming], tenants: Iterable[Tenant]) -> dict[str, str]:
    """Return a message for each issuer whose accounts these tenants would hide by accident."""
    after, found = namings(tenants), dict[str, str]()
    for iss, new in after.items():
        old = before.get(iss, new)
        for key in ("name", "account_claim"):
            if _hides(old, new, key):
                was, now = _toml(getattr(old, key)), _toml(getattr(new, key))
                found[iss] = (
                    f"changing {key} from {was} to {now} would hide all accounts of "
                    f"the issuer {_toml(iss)}: undo the change, or confirm it with "
                    f"abandon_{key} = {was} in that [[tenants]] table"
                )
    known = {name for each in before.values() for name in (each.name, each.abandon_name)}
    kept = {name for each in after.values() for name in (each.name, each.abandon_name)}
    left = (old.name for iss, old in before.items() if iss in found or iss not in after)
    if lost := list(dict.fromkeys(_toml(name) for name in left if name not in kept)):
        found |= {
            iss: _about_new_issuer(_toml(iss), lost)
            for iss, new in after.items()
            if iss not in before and new.name not in known
        }
    return found | dict(_successors_with_other_claims(before, after))


def _hides(old: Naming, new: Naming, key: str) -> bool:
    """Whether the setting `key` changes, and no `abandon_…` setting confirms the change."""
    was, now, confirmation = getattr(old, key), getattr(new, key), f"abandon_{key}"
    return was not in (now, getattr(new, confirmation)) and getattr(old, confirmation) != now


def _successors_with_other_claims(
    before: Mapping[str, Naming], after: Mapping[str, Naming]
) -> Iterator[tuple[str, str]]:
    """Yield the new issuers that would hide a tenant's accounts, each with a message.

    That is the case if a tenant loses issuers and gains others, and no new one has the
    `account_claim` of a lost one or confirms the change.
    """
    gone = [old for iss, old in before.items() if iss not in after]
    added = {iss: new for iss, new in after.items() if iss not in before}
    for iss, new in added.items():
        pairs = [(old, x) for old in gone for x in added.values() if old.name == x.name == new.name]
        if pairs and all(_hides(*pair, "account_claim") for pair in pairs):
            was, now = _toml(pairs[0][0].account_claim), _toml(new.account_claim)
            message = (
                f"the issuer {_toml(iss)} replaces one whose account_claim is {was}, which hides "
                f"all accounts unless {now} has the same values: undo the change, or confirm it "
                f"with abandon_account_claim = {was} in the new [[tenants]] table"
            )
            yield iss, message


def _about_new_issuer(iss: str, lost: Sequence[str]) -> str:
    """Return the message for a new issuer that appears while the tenants in `lost` vanish.

    If several vanish, it suggests none of their names, because the wrong one would give that
    tenant's accounts to strangers.
    """
    if len(lost) > 1:
        return (
            f"the tenants {' and '.join(lost)} are gone and the issuer {iss} is new, which would "
            "hide their accounts: if only a tenant's iss has changed, set name in its new "
            "[[tenants]] table to that tenant's former name; remove the others in a separate change"
        )
    return (
        f"the tenant {lost[0]} is gone and the issuer {iss} is new, which would hide that tenant's "
        f"accounts: if only its iss has changed, add name = {lost[0]} to the new [[tenants]] "
        f"table; for another tenant, add abandon_name = {lost[0]}"
    )


def _toml(value: str | tuple[str, ...]) -> str:
    import tomlkit  # noqa: PLC0415 - only a refusal needs it

    return tomlkit.item(value[0] if len(value) == 1 else value).as_string()


def remembered(data_dir: Path) -> dict[str, Naming]:
    """Return what the node used last. It knows no issuer if its file is missing or unusable."""
    try:
        return msgspec.json.decode((data_dir / FILE_NAME).read_bytes(), type=dict[str, Naming])
    except (OSError, ValueError, msgspec.DecodeError):
        return {}


def remember(config: NodeConfig) -> None:
    """Save the namings in use. A full disk must prevent neither a start nor a reload."""
    root, current = config.data_dir, namings(config.tenants)
    try:
        # Without an identity, the directory is only the mount point of a disk that is gone.
        if (root / IDENTITY_NAME).exists() and remembered(root) != current:
            replace_file(root / FILE_NAME, msgspec.json.encode(current), concurrent=True)
    except OSError:
        with suppress(OSError):  # The next start must not go back to outdated names.
            (root / FILE_NAME).unlink()


def without_unconfirmed(running: RunningConfig) -> RunningConfig:
    """Return the configuration for a start, with each unconfirmed change taken back."""
    config = running.config
    before = remembered(config.data_dir)
    refused = unconfirmed(before, config.tenants)
    if not refused:
        return running
    tenants = tuple(_taken_back(config.tenants, {i: before[i] for i in refused if i in before}))
    if new_issuers := refused.keys() - before.keys():
        tenants = tuple(_without(new_issuers, tenants, before))
    # A subscription that was renamed together with its tenant follows it back.
    written = _issuers_by_name(config.tenants)
    names = {issuers: name for name, issuers in _issuers_by_name(tenants).items()}
    subscriptions = tuple(
        replace(each, tenant=names.get(written[each.tenant], each.tenant))
        for each in config.subscriptions
    )
    subscriptions = tuple(each for each in subscriptions if each.tenant in names.values())
    config = msgspec.structs.replace(config, tenants=tenants, subscriptions=subscriptions)
    return replace(running, config=config, refusal=next(iter(refused.values())))


def _taken_back(tenants: Iterable[Tenant], kept: Mapping[str, Naming]) -> Iterator[Tenant]:
    """Yield the tenants with the former name and claim of each issuer in `kept` restored.

    A table is split if its issuers need different values.
    """
    for each in tenants:
        for old in dict.fromkeys(map(kept.get, each.issuers)):
            part = replace(each, issuers=tuple(i for i in each.issuers if kept.get(i) == old))
            if old is not None:
                part = replace(
                    part,
                    name=old.name,
                    claims=replace(each.claims, account=old.account_claim),
                    abandon_name=old.abandon_name,
                    abandon_account_claim=old.abandon_account_claim,
                )
            yield part


def _without(
    new_issuers: set[str], tenants: Sequence[Tenant], before: Mapping[str, Naming]
) -> Iterator[Tenant]:
    """Yield the tenants without `new_issuers`, and with the issuers that have vanished.

    The vanished issuers get no keys. They stay so that later starts and reloads still notice the
    unconfirmed change.
    """
    for each in tenants:
        if issuers := tuple(iss for iss in each.issuers if iss not in new_issuers):
            yield replace(each, issuers=issuers)
    written = namings(tenants)
    gone = {iss: old for iss, old in before.items() if iss not in written}
    yield from _taken_back((Tenant(old.name, (iss,), ()) for iss, old in gone.items()), gone)


def _issuers_by_name(tenants: Iterable[Tenant]) -> dict[str, frozenset[str]]:
    found: dict[str, frozenset[str]] = {}
    for each in tenants:
        found[each.name] = found.get(each.name, frozenset()).union(each.issuers)
    return found
