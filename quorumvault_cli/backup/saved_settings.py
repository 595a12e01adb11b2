"""The options that `quorumvault backup` saves for the next command.

A profile is a folder (0700) under XDG_STATE_HOME that belongs to the backup client
(quorumvault/backup/key/device_profile.py); file names with `app-` are reserved for its application.
For a secret storage option, `app-settings.json` has the file name (`secret=@FILE`), and the file is
read each time. Secret options are recognised by their names; any other option is saved as given.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import msgspec
import typer
from msgspec import Struct

from quorumvault import _files
from quorumvault.backup.errors import DeviceStateError, StorageError
from quorumvault.storage import urls
from quorumvault_cli.backup.advice import with_advice
from quorumvault_cli.backup.exclusions import Exclusions
from quorumvault_cli.token_command import TokenCommand
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import MAX_DEPTH, parse_json, read_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

FILE: Final = "app-settings.json"
FORMAT: Final = 1
MAX_SETTINGS_BYTES: Final = 64 << 20  # they include the patterns of all exclude files
PROFILE_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}")
SECRET_WORDS: Final = (
    *("secret", "password", "passwd", "pwd", "passphrase", "token", "auth", "credential"),
    *("account_key", "private_key", "api_key", "apikey", "connection_string", "signature", "sas"),
)
"""Storage options with one of these in their name are accepted only from a file."""


class Settings(Struct, frozen=True):
    """The saved options.

    Attributes:
        storage: URL of the storage.
        storage_options: as given, but with the absolute path of an @FILE.
        paths: absolute paths of the last backup.
        exclude: all patterns of the last backup. Releases up to 0.3.0 know only this field.
        exclusions: where those patterns come from; None if one of those releases saved them.

    """

    format: int = FORMAT
    storage: str | None = None
    storage_options: tuple[str, ...] = ()
    connection: str | None = None
    account: str | None = None
    endpoints: tuple[str, ...] = ()
    ca: str | None = None
    token_file: str | None = None
    token_command: TokenCommand | None = None
    previous_token_file: str | None = None
    paths: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    exclusions: Exclusions | None = None
    skip_unreadable: bool = False

    def saved_exclusions(self) -> Exclusions:
        """The exclusions, whichever release has saved them."""
        return Exclusions(self.exclude) if self.exclusions is None else self.exclusions


def folder(name: str) -> Path:
    """The folder of the profile with this name, which may not exist yet."""
    if PROFILE_NAME.fullmatch(name) is None:
        raise typer.BadParameter(
            "--profile must be a name of 1 to 64 letters, digits, dots, dashes or underscores"
        )
    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")
    return base / "quorumvault" / "backup" / name


def load(profile: Path) -> Settings:
    """The profile's settings; the defaults if there are none yet.

    Raises:
        DeviceStateError: damaged, or from a newer version.

    """
    path = profile / FILE
    try:
        text = _files.read_file(path, MAX_SETTINGS_BYTES)
        if text is None:
            return Settings()
        found = json.loads(text)
        if isinstance(found, dict) and int(found.get("format", 0)) > FORMAT:
            raise DeviceStateError(f"{path} is from a newer version: update quorumvault")
        settings = msgspec.convert(found, Settings)
        storage = settings.storage and urls.exact_url(settings.storage)
        return msgspec.structs.replace(settings, storage=storage)
    except OSError as error:
        raise DeviceStateError(f"cannot read {path}: {error.strerror}") from error
    except (ValueError, TypeError, RecursionError) as error:
        raise DeviceStateError(
            f"{path} is damaged: delete it and give its options again (--storage, --account …);"
            " it does not contain the key"
        ) from error


def save(profile: Path, settings: Settings) -> None:
    """Replace the settings, atomically and durably, mode 0600.

    Raises:
        DeviceStateError: the file cannot be written; the old one is unchanged.

    """
    path = profile / FILE
    # Not msgspec's encoder: a path may contain bytes that are not UTF-8.
    text = json.dumps(msgspec.to_builtins(settings), indent=1) + "\n"
    if len(text) > MAX_SETTINGS_BYTES:
        raise DeviceStateError(f"{path} cannot hold so many patterns; it is unchanged. Give fewer")
    try:
        profile.mkdir(mode=0o700, parents=True, exist_ok=True)
        _files.replace_file(path, text.encode("ascii"))
    except OSError as error:
        raise DeviceStateError(f"cannot write {path}: {error.strerror}; it is unchanged") from error


# ---------------------------------------------------------------- storage options


def storage_options(given: list[str] | None) -> tuple[str, ...]:
    """Check the options of the command line, and make the paths in KEY=@FILE absolute."""
    kept: list[str] = []
    for each in given or ():
        key, equals, value = each.partition("=")
        if not equals or not key.removesuffix(":").isidentifier():
            raise typer.BadParameter("write --storage-option as KEY=TEXT, KEY:=JSON or KEY=@FILE")
        if value.startswith("@"):
            value = "@" + os.path.abspath(os.path.expanduser(value[1:]))  # noqa: PTH100, PTH111 - keeps links
        elif any(word in name.lower() for word in SECRET_WORDS for name in _names(key, value)):
            raise typer.BadParameter(
                f"--storage-option {key}: a secret on the command line can be read by others;"
                f" put it in a file: {key}=@FILE"
            )
        kept.append(f"{key}={value}")
    return tuple(kept)


def _names(key: str, value: str) -> Iterator[str]:
    """Yield a storage option's name and, if its value is JSON, the field names in that value."""
    yield key
    if key.endswith(":"):
        with contextlib.suppress(ValueError, RecursionError):
            yield from _inner_names(json.loads(value))


def _inner_names(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        for name, inner in value.items():
            yield name
            yield from _inner_names(inner)


def option_values(options: Sequence[str]) -> dict[str, object]:
    """The values of the options; those with @FILE are read from their files.

    Raises:
        typer.BadParameter: a file cannot be read, or a switch is not true or false.
        StorageError: a value is not JSON.

    """
    try:
        return urls.with_booleans(parse_options(map(_from_file, options)), "--storage-option")
    except InputError as error:
        raise typer.BadParameter(str(error)) from error


def parse_options(pairs: Iterable[str]) -> dict[str, object]:
    """Parse options given as text: `KEY=TEXT`, or `KEY:=JSON` for numbers, booleans and objects.

    Raises:
        StorageError: an option has neither form. The message omits its value, which may be secret.

    """
    options: dict[str, object] = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        as_json = key.endswith(":")
        key = key.removesuffix(":")
        if not equals or not key.isidentifier():
            raise StorageError("write a storage option as KEY=TEXT or KEY:=JSON")
        if as_json:
            try:
                options[key] = parse_json(value, key)
            except ValueError as error:
                raise StorageError(
                    f"the value of the storage option {key} is not valid JSON, repeats a key, or"
                    f" has more than {MAX_DEPTH} levels; for a text write {key}=…"
                ) from error
        else:
            options[key] = value
    return options


def _from_file(option: str) -> str:
    key, _, value = option.partition("=")
    if not value.startswith("@"):
        return option
    path, what = Path(value[1:]), f"--storage-option {key}"
    text = read_text(path, what, secret=True).rstrip().lstrip("\n")
    if not text and path.is_fifo():
        raise InputError(f"{what} {path} is read more than once; give a file, not a pipe")
    return f"{key}={text}"


def check_url(url: str, what: str = "--storage") -> None:
    """Refuse a misspelt URL, and one with a password, which other users could read."""
    try:
        url = urls.absolute_url(url)
        urls.check_url(url)
    except StorageError as error:
        raise typer.BadParameter(f"{what}: {with_advice(error)}") from error
    if urlsplit(url).password is not None:
        raise typer.BadParameter(
            f"{what} has a password that others can read; give it by"
            " --storage-option NAME=@FILE (docs/backup/storage.md has the names)"
        )
