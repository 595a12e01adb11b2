"""The `[[tenants]]` tables of node.toml, which the coordinator writes once for all nodes.

A new machine gets only the coordinator's tables. So no machine may have tables of its own: they
would be lost when that machine is replaced, together with any protection that they configure.
"""
# ruff: noqa: PLC0415 - tomlkit is slow to import, and most callers only read

from __future__ import annotations

import re
import tomllib
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import msgspec

from node.config.tenants import TenantTable
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.probe import ISSUER
from quorumvault_engines.inputs.files import read_text, read_toml
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from pathlib import Path

Table = dict[str, str | int | bool | list[str]]
"""One `[[tenants]]` table as it is written in TOML. `TenantTable` says which keys it may have."""

SOURCE: Final = "tenants/tenants.toml"
"""The coordinator's tables, in the cluster directory."""
PROBE: Final = "probe"
"""The name of the probe's key among the tenants' keys."""
SIGN_IN_LIMITS: Final[Table] = {"max_auth_age_s": 600, "guesses_per_sign_in": 3}
"""The sign-in limits that a new tenant gets by default (tokens.md, Stolen tokens)."""
_NOTE: Final = f"# Do not edit this table. The coordinator changes it in {SOURCE}.\n"
_TABLE: Final = r"(?m)^[ \t]*\[\[ *tenants *\]\].*\n(?:(?:[ \t]*(?:#.*)?\n)*[ \t]*[^\s\[#].*\n)*"
"""Matches one `[[tenants]]` table up to its last key. Comments after that key belong to whatever
follows."""


def first(names: Iterable[str]) -> list[Table]:
    """Return the `[[tenants]]` tables of a new vault, one for each Ed25519 key named in `names`.

    Each table gets the default sign-in limits, except that of the probe, whose tenant has no users
    to protect.
    """
    return [
        each if each["iss"] == ISSUER else {"name": each["iss"], **each, **SIGN_IN_LIMITS}
        for each in implied(names)
    ]


def implied(names: Iterable[str]) -> list[Table]:
    """Return a default tenant table for each key of a site file that has keys but no tables.

    The tables have no sign-in limits, because other nodes may serve these tenants already.
    """
    return [
        {"iss": ISSUER if name == PROBE else name, "alg": "EdDSA", "public_key_file": f"{name}.pem"}
        for name in names
    ]


def without_limits(tables: Iterable[Table]) -> list[str]:
    """Return the names of the tenants that lack a sign-in limit, except for the probe's tenant."""
    lacking = (each for each in tables if each["iss"] != ISSUER and SIGN_IN_LIMITS.keys() - each)
    return names(lacking)


def names(tables: Iterable[Table]) -> list[str]:
    """The name of each tenant, once."""
    return list(dict.fromkeys(str(each.get("name", each["iss"])) for each in tables))


def key_files(tables: Iterable[Table]) -> dict[str, str]:
    """The files that the tables name, each with the setting that names it."""
    return {
        str(value): key for each in tables for key, value in each.items() if key.endswith("_file")
    }


def parse(tables: object) -> frozenset[TenantTable]:
    """Parse the tables into a set that ignores their order; raises `msgspec.ValidationError`."""
    return frozenset(msgspec.convert(tables, list[TenantTable]))


def are_equal(written: object, tables: Sequence[Table]) -> bool:
    """Whether the unvalidated tables `written` are valid, and equivalent to `tables`."""
    try:
        return parse(written) == parse(tables)
    except msgspec.ValidationError:
        return False


def read(path: Path) -> Any:
    """Return the unvalidated `[[tenants]]` tables of a node.toml, or [] if the file is missing."""
    return read_toml(path, "configuration").get("tenants", []) if path.exists() else []


def as_toml(tables: Iterable[Table], note: str = "") -> str:
    """The text of the tables, each with the comment `note`."""
    import tomlkit

    return "\n".join(f"[[tenants]]\n{note}{tomlkit.dumps(each)}" for each in tables)


def replaced(path: Path, tables: Sequence[Table], *, are_shared: bool) -> bytes:
    """The content of a node.toml with these tables in place of its own.

    tomlkit does not edit the file, because it would join the tables of an array such as `[[sinks]]`
    that other tables separate, and so move the operator's comments to the wrong tables.
    """
    before = read_toml(path, "configuration") if path.exists() else {}
    rest = re.sub(_TABLE, "", read_text(path, "configuration") + "\n") if path.exists() else ""
    text = f"{rest.rstrip()}\n\n{as_toml(tables, _NOTE if are_shared else '')}".lstrip()
    with suppress(tomllib.TOMLDecodeError):
        if tomllib.loads(text) == before | {"tenants": tables}:
            return text.encode()
    raise InvalidInputError(
        f"the tenants in {path} are written in a form that this command cannot replace. Nothing "
        "was changed: delete them, and repeat the command"
    )


def describe(tables: Sequence[Table]) -> Iterator[str]:
    """Yield a line for the plan of `site apply` about each token issuer, except for the probe."""
    import tomlkit

    for table in tables:
        limits = " and ".join(f"{name} = {table[name]}" for name in SIGN_IN_LIMITS if name in table)
        if table["iss"] != ISSUER:
            how = f"with {limits}" if limits else "WITHOUT sign-in limits"
            issuer = tomlkit.item(table["iss"]).as_string()
            yield printable(f"accept the tokens of {issuer} {how}")
