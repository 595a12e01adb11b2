"""Opens the storage that the vault's backup and restore commands name."""

from __future__ import annotations

import os
from contextlib import contextmanager
from typing import TYPE_CHECKING

from quorumvault.admin.errors import InvalidInputError
from quorumvault.backup.errors import BackupError
from quorumvault.backup.storage import Storage, urls
from quorumvault.cli.backup import errors, saved_settings
from quorumvault.cli.exits import Failure

if TYPE_CHECKING:
    from collections.abc import Iterator


def check_arguments(url: str | None, options: list[str] | None, what: str) -> None:
    """Check the URL and the options of a storage that another process will open.

    The files that options name are not read, because they may exist only in that process's
    container. Errors call the URL `what`.
    """
    with storage_errors():
        if url is not None:
            saved_settings.check_url(url, what)
            urls.describe_url(urls.absolute_url(url))
        checked = saved_settings.storage_options(options)
        literal = [each for each in checked if not each.partition("=")[2].startswith("@")]
        saved_settings.option_values(literal)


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
