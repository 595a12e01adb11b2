"""Opens the storage that the vault's backup and restore commands name."""

from __future__ import annotations

import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

import typer

from quorumvault.storage import urls
from quorumvault.storage.client import Storage
from quorumvault.storage.errors import BackupError
from quorumvault.storage.packages import require_package
from quorumvault_admin.errors import InvalidInputError
from quorumvault_cli.backup import errors, saved_settings
from quorumvault_cli.exits import Failure

if TYPE_CHECKING:
    from collections.abc import Iterator


def check_arguments(url: str | None, options: list[str] | None, what: str) -> None:
    """Check the URL and the options of a storage that another process will open.

    The storage is not contacted. The files that options name are not read, because they may exist
    only in that process's container. Errors call the URL `what`.
    """
    # "true" stands in for a file's contents, because it is valid as text, as JSON and as a switch.
    pairs = (each.split("=", 1) for each in saved_settings.storage_options(options))
    literal = [f"{key}={'true' if value.startswith('@') else value}" for key, value in pairs]
    try:
        values = saved_settings.option_values(literal)
        if url is None:
            return
        saved_settings.check_url(url, what)
        location = urls.parse_url(urls.absolute_url(url), values)
        if location.protocol not in {"folder", "gdrive"}:
            require_package(location)
    except BackupError as error:
        raise typer.BadParameter(f"{what}: {errors.message(error)}") from error


def option_values(url: str, options: list[str] | None, what: str = "URL") -> dict[str, object]:
    """Check the URL, and return the values of the storage options. Errors call the URL `what`."""
    saved_settings.check_url(url, what)
    return saved_settings.option_values(saved_settings.storage_options(options))


@contextmanager
def open_storage(url: str, options: list[str] | None, what: str = "URL") -> Iterator[Storage]:
    """Open the storage. Options that name a file are read again at each call."""
    values = option_values(url, options, what)
    with Storage(urls.absolute_url(url), values) as storage:
        path = [storage.folder, *storage.folder.parents] if storage.folder else []
        if file := next(filter(os.path.isfile, path), None):
            raise InvalidInputError(f"{what}: {file} is a file; name a folder")
        yield storage


@contextmanager
def storage_errors() -> Iterator[None]:
    """Turn a storage error into a failure with the exit code that `quorumvault backup` uses."""
    try:
        yield
    except BackupError as error:
        raise Failure(errors.message(error), errors.exit_code(error)) from error
