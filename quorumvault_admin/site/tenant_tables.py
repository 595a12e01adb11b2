"""The `[[tenants]]` of node.toml, which the coordinator writes once for all nodes.

A new machine gets only what the coordinator has. So a machine must not have other tables than the
coordinator's: they would be lost with that machine, and a protection with them.
"""

from __future__ import annotations

import json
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
"""One table as it is written. `TenantTable` says which keys it may have."""

SOURCE: Final = "tenants/tenants.toml"
"""The coordinator's tables, in the cluster directory."""
PROBE: Final = "probe"
"""The name of the probe's key among the tenants' keys."""
SIGN_IN_LIMITS: Final[Table] = {"max_auth_age_s": 600, "guesses_per_sign_in": 3}
"""What a new tenant gets (tokens.md, Stolen tokens)."""
_NOTE: Final = f"# Do not edit this table. The coordinator changes it in {SOURCE}.\n"
_TABLE: Final = r"(?m)^[ \t]*\[\[ *tenants *\]\].*\n(?:(?:[ \t]*(?:#.*)?\n)*[ \t]*[^\s\[#].*\n)*"
"""A table up to its last key. Later comments belong to whatever follows."""


def first(names: Iterable[str]) -> list[Table]:
    """The tables of a new vault, for these Ed25519 keys. The probe's guards no user's key."""
    return [
        each if each["iss"] == ISSUER else {"name": each["iss"], **each, **SIGN_IN_LIMITS}
        for each in implied(names)
    ]


def implied(names: Iterable[str]) -> list[Table]:
    """The tables for which the keys of a site file without tables stand.

    They have no sign-in limits, because other nodes may serve these tenants already.
    """
    return [
        {"iss": ISSUER if name == PROBE else name, "alg": "EdDSA", "public_key_file": f"{name}.pem"}
        for name in names
    ]


def without_limits(tables: Iterable[Table]) -> list[str]:
    """The names of the apps' tenants that lack a sign-in limit."""
    lacking = (each for each in tables if each["iss"] != ISSUER and SIGN_IN_LIMITS.keys() - each)
    return list(dict.fromkeys(str(each.get("name", each["iss"])) for each in lacking))


def key_files(tables: Iterable[Table]) -> dict[str, str]:
    """The files that the tables name, each with the setting that names it."""
    return {
        str(value): key for each in tables for key, value in each.items() if key.endswith("_file")
    }


def parse(tables: object) -> frozenset[TenantTable]:
    """What the tables mean, whatever their order is; raises `msgspec.ValidationError`."""
    return frozenset(msgspec.convert(tables, list[TenantTable]))


def are_equal(written: object, tables: Sequence[Table]) -> bool:
    """Whether what a person has written means the same as `tables`."""
    try:
        return parse(written) == parse(tables)
    except msgspec.ValidationError:
        return False


def read(path: Path) -> Any:
    """The tables of a node.toml, which are not validated. A missing file has none."""
    return read_toml(path, "configuration").get("tenants", []) if path.exists() else []


def as_toml(tables: Iterable[Table], note: str = "") -> str:
    """The text of the tables, each with the comment `note`."""
    return "\n".join(
        f"[[tenants]]\n{note}" + "".join(f"{key} = {_value(each[key])}\n" for key in each)
        for each in tables
    )


def _value(value: object) -> str:
    """For these types, TOML differs from JSON only in that it forbids a bare DEL."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def replaced(path: Path, tables: Sequence[Table], *, are_shared: bool) -> bytes:
    """The content of a node.toml with these tables in place of its own."""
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
    """A line of a plan for each issuer of the apps' tokens."""
    for table in tables:
        limits = " and ".join(f"{name} = {table[name]}" for name in SIGN_IN_LIMITS if name in table)
        if table["iss"] != ISSUER:
            how = f"with {limits}" if limits else "WITHOUT sign-in limits"
            yield printable(f"accept the tokens of {_value(table['iss'])} {how}")
