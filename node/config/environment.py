"""Overrides of a configuration by `QUORUMVAULT_<SECTION>_<KEY>`.

Each value is checked here, so that an error names the variable and not the file. Other programs use
the prefix too: an unknown name is refused only if it is in a section or resembles a known one.
"""

from __future__ import annotations

import difflib
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct, inspect
from msgspec.structs import FieldInfo, fields

from node.config.files import ConfigError
from node.config.schema import ARRAYS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

PREFIX: Final = "QUORUMVAULT_"
SIMILARITY: Final = 0.86
"""How similar an unknown variable's name must be to a known one to count as a typo. At this value,
DATADIR and DATA_DRI resemble DATA_DIR, but NODE_IP does not resemble NODE_ID."""
_Keys = dict[str, tuple[str, FieldInfo]]
"""Section and field by variable, in lower case and without the prefix."""


def overridden(
    raw: Mapping[str, Any],
    environment: Mapping[str, str],
    shape: type[Struct],
    check: Callable[[str, str, Any], None],
) -> dict[str, Any]:
    """A copy of `raw` with the values of the environment.

    Args:
        raw: the parsed file.
        environment: the variables.
        shape: the struct of the file.
        check: gets section, key and value; raises ValueError for what the type cannot express.

    Raises:
        ConfigError: one line that names the variable.

    """
    result, keys = dict(raw), keys_of(shape)
    for name in sorted(each for each in environment if each.startswith(PREFIX)):
        try:
            found = _setting(name.removeprefix(PREFIX).lower(), environment[name], keys)
            if found is None:
                continue
            check(*found)
        except ValueError as error:
            raise ConfigError(
                f"environment variable {name}: {error}; correct or unset it"
            ) from None
        section, key, value = found
        if not section:
            result[key] = value
        elif isinstance(table := result.get(section, {}), dict):
            result[section] = table | {key: value}
    return result


def keys_of(shape: type[Struct]) -> _Keys:
    """The settings that a variable can override."""
    keys: _Keys = {}
    for field in fields(shape):
        if isinstance(inspect.type_info(field.type), inspect.StructType):
            keys |= {f"{field.name}_{each.name}": (field.name, each) for each in fields(field.type)}
        elif field.name not in ("peers", *ARRAYS):
            keys[field.name] = ("", field)
    return keys


def _setting(name: str, text: str, keys: _Keys) -> tuple[str, str, object] | None:
    if name in keys:
        section, field = keys[name]
        return section, field.name, _value(field, _plain(text))
    section, _, key = name.partition("_")
    if section == "peers":
        return section, key, _plain(text)
    if section in ARRAYS:
        raise ValueError(f"{section} can be set only in the file")
    if section and (known := [field.name for each, field in keys.values() if each == section]):
        raise ValueError(f"{section} has no key {key!r}, only {', '.join(known)}")
    if similar := difflib.get_close_matches(name, keys, 1, SIMILARITY):
        raise ValueError(f"there is no such setting, but there is {PREFIX}{similar[0].upper()}")
    return None


def _plain(text: str) -> str:
    """Refuse a value with quotes or white space around it, or with a `~` that cannot be expanded.

    A shell would remove quotes and white space, but `docker --env-file` leaves them in the value.
    """
    if text != text.strip():
        raise ValueError("the value has white space or a line end around it")
    if text.startswith(("'", '"')):
        raise ValueError("the quotes have become part of the value")
    if text.startswith("~"):
        try:
            Path(text).expanduser()
        except RuntimeError:
            raise ValueError("the home directory in the value is unknown") from None
    return text


def _value(field: FieldInfo, text: str) -> object:
    kind = inspect.type_info(field.type)
    if isinstance(kind, inspect.VarTupleType):
        return text.replace(",", " ").split()
    if not text and field.default not in (None, ""):  # an optional setting may be switched off
        raise ValueError("the value is empty")
    if isinstance(kind, inspect.LiteralType) and text not in kind.values:
        raise ValueError(f"the value must be one of {', '.join(map(str, kind.values))}")
    if field.type in (Path, Path | None):
        return text
    value: object = text
    if isinstance(kind, inspect.IntType | inspect.FloatType):
        try:
            value = int(text) if isinstance(kind, inspect.IntType) else float(text)
        except ValueError:
            raise ValueError("the value must be a number") from None
    try:
        return msgspec.convert(value, field.type)
    except msgspec.ValidationError as error:
        raise ValueError(str(error)) from None
