"""Opens the backup that a command is about, and ends the command when an error is raised.

The profile remembers the options of earlier commands; options on the command line replace them.
"""

from __future__ import annotations

import logging
import os
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

import msgspec
import typer

from quorumvault._constants import DEFAULT_TIMEOUT_S
from quorumvault._internal import SavedState
from quorumvault.backup.client import Backup
from quorumvault.backup.errors import BackupError, Cancelled, Damaged, FutureVersion, NotEnabled
from quorumvault.backup.key.changes import FINISH_SWITCH
from quorumvault.backup.key.device_profile import VAULT_FILE, DeviceProfile
from quorumvault.backup.key.replaced_keys import REPLACED
from quorumvault.backup.operations.back_up import log
from quorumvault.errors import Denied, VaultError
from quorumvault.storage import urls
from quorumvault.storage.client import Storage
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message
from quorumvault_cli.backup import saved_settings
from quorumvault_cli.backup.errors import Refused, Reported, code_of, exit_code, facts, message
from quorumvault_cli.backup.options import (
    BackupCreateOptions,
    BackupOptions,
    BackupVaultOptions,
    Lock,
)
from quorumvault_cli.backup.output import lock_text, say_some, unfinished_text
from quorumvault_cli.console import console
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import TextFormat, VaultOptions
from quorumvault_cli.output import one_line, print_json
from quorumvault_cli.terminal import say
from quorumvault_cli.token_command import CommandTokens, TokenCommand
from quorumvault_cli.vault_access import (
    check_one_token,
    disable_core_dumps,
    report_unused_pins,
    vault_access,
)
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.vault import Vault
    from quorumvault_cli.backup.saved_settings import Settings

STORAGE_VARIABLE: Final = "QUORUMVAULT_STORAGE"
"""The environment variable that names the storage for a profile that has none yet."""

CONTINUES: Final = "The same command continues what was begun."

log.addHandler(logging.NullHandler())  # the commands print what the client logs


@dataclass(frozen=True)
class Session:
    """An open backup.

    Attributes:
        settings: the options of this command, and those of the profile that it does not replace.
        former: the settings of the profile before this command.
        vault: opens the vault, to read the status of the account.
        tokens: runs the token command of the settings; None if they have none.

    """

    backup: Backup
    profile: Path
    settings: Settings
    former: Settings
    output: TextFormat
    vault: Callable[[], Vault]
    tokens: Callable[[], str] | None = None

    def save(self, **changes: object) -> None:
        """Save the settings, with these changes, for the next command."""
        settings = msgspec.structs.replace(self.settings, **changes)
        if settings != self.former:
            saved_settings.save(self.profile, settings)

    def lock(self) -> Lock:
        """What protects the key now.

        Raises:
            NotEnabled: there is no key.

        """
        mode = self.backup.status().mode
        if mode == "off":
            raise NotEnabled(
                "backups are off on this device: run `quorumvault backup enable` first"
            )
        return Lock.PASSWORD if mode == "password" else Lock.KEY

    def is_switching(self) -> bool:
        """Whether an interrupted switch to digits has yet to delete the password."""
        return FINISH_SWITCH in self.backup.status().remedies

    def report_unfinished(self) -> None:
        """Print which change an interrupted command has left unfinished."""
        status = self.backup.status()
        if status.unfinished is not None:
            text = unfinished_text(status)
            say(one_line(f"{text[0].upper()}{text[1:]}."))

    def report_replaced(self, *, needs_storage: bool = False) -> bool:
        """Warn if another device has replaced the key; returns whether one has.

        The answer comes from the storage. With `needs_storage`, the command's own connection is
        used, and a failure of the storage ends the command. Otherwise the storage is asked only
        briefly.
        """
        replaced = False
        with suppress(ObjectRefused, FutureVersion):
            replaced = self.backup.status(ask_storage=needs_storage or "briefly").key_replaced
        if replaced:
            say_some([Message("This device's key is outdated: ", REPLACED, ".")])
        return replaced

    def report_lock(self, lock: KeyLock | None) -> None:
        """Print the warning about the state of the key in the vault, if there is one."""
        if lock is not None and (text := lock_text(lock)) is not None:
            say(one_line(text), style="yellow")

    def report(self, result: dict[str, object], text: str) -> None:
        """Print the result: as JSON on stdout, or as text on stderr."""
        if self.output is TextFormat.JSON:
            print_json(result)
        else:
            say(one_line(text))


@contextmanager
def open_session(
    options: BackupOptions,
    after_ctrl_c: str,
    *,
    needs_storage: bool = True,
    device_name: str | None = None,
    new_account: bool = False,
) -> Iterator[Session]:
    """Open the backup of these options. An error in the `with` block ends the command.

    Args:
        options: of the command.
        after_ctrl_c: what the user should know when the command is interrupted.
        needs_storage: refuse when the options and the profile have no storage.
        device_name: a new name for this device.
        new_account: the options may name another account than the profile has.
    """
    disable_core_dumps()
    with reporting_errors(options.output, after_ctrl_c):
        profile = saved_settings.folder(options.profile)
        former = saved_settings.load(profile)
        settings = merge(former, options)
        if isinstance(options, BackupVaultOptions):
            report_unused_pins(options, former.connection)
        if options.storage is None:
            _report_unused_variable(settings)
        tokens = _tokens(profile, settings, options)
        opener = _vault_opener(settings, options, tokens)
        open_vault = _for_account(profile, former, settings, opener)
        backup = Backup(
            _storage_of(settings) if needs_storage else settings.storage,
            profile,
            vault=open_vault,
            device_name=device_name,
            storage_options=saved_settings.option_values(settings.storage_options),
        )
        with backup, _undone_if_refused(DeviceProfile(profile), former):
            if not new_account:
                _check_account(backup, former, settings)
            vault = partial(open_vault, profile / VAULT_FILE)
            yield Session(backup, profile, settings, former, options.output, vault, tokens)


@contextmanager
def _undone_if_refused(device: DeviceProfile, former: Settings) -> Iterator[None]:
    """Restore the profile's former settings if the command fails before it starts to set up a key.

    The profile is then not tied to the vault or storage that the failed command named.
    """
    device.forget_unused_vault()  # an earlier command may have been killed
    try:
        yield
    except Exception:
        device.forget_unused_vault()
        with suppress(BackupError):
            if not device.vault_file.exists() and saved_settings.load(device.folder) != former:
                with device.locked():
                    if device.load().mode == "off" and device.load().change is None:
                        saved_settings.save(device.folder, former)
        raise


@contextmanager
def reporting_errors(output: TextFormat, after_ctrl_c: str = "") -> Iterator[None]:
    """End the command with a message and an exit code if the `with` block raises an error.

    If `output` selects JSON, the error is printed as JSON. `after_ctrl_c` is the advice for a user
    who interrupts the command.
    """
    try:
        yield
    except (KeyboardInterrupt, EOFError, Cancelled) as error:
        if console.is_terminal and not isinstance(error, Cancelled):
            say()  # ends the line of the interrupted question
        stopped = Failure(f"stopped. {after_ctrl_c}", Exit.CANCELLED)
        _print_error(output, "Cancelled", str(stopped))
        raise stopped from error
    except (BackupError, VaultError) as error:
        _fail(error, output)
    except Reported:
        raise
    except Failure as failure:
        code = failure.code if isinstance(failure, Refused) else None
        _print_error(output, failure.exit_code.name.capitalize(), str(failure), code)
        raise
    except typer.BadParameter as error:
        _print_error(output, "Usage", error.message)
        raise
    except OSError as error:
        _print_error(output, "OSError", str(error))
        raise
    except ValueError as error:  # an InputError, or the length of a password
        _print_error(output, "Usage", str(error))
        raise typer.BadParameter(one_line(str(error))) from error


def _print_error(output: TextFormat, kind: str, text: str, code: str | None = None) -> None:
    if output is TextFormat.JSON:
        print_json({"error": kind, "code": code or code_of(kind), "message": one_line(text)})


def _fail(error: BackupError | VaultError, output: TextFormat) -> NoReturn:
    text = message(error)
    if output is TextFormat.JSON:
        print_json(facts(error) | {"message": text})
    elif isinstance(error, Damaged):
        say_some([f"damaged: {each}" for each in error.files])
    raise Failure(text, exit_code(error)) from error


# ---------------------------------------------------------------- storage


def _storage_of(settings: Settings) -> str:
    if settings.storage is None:
        raise typer.BadParameter(
            "where are the backups? Give --storage URL (or $QUORUMVAULT_STORAGE): a folder, s3://…,"
            " webdav://…; this device has no backup yet (`quorumvault backup enable` enables them)"
        )
    return settings.storage


def check_storage(settings: Settings) -> None:
    """Check URL and options, before a key is created; does not connect.

    Raises:
        StorageError: the URL or an option is invalid, or a package is missing.

    """
    options = saved_settings.option_values(settings.storage_options)
    Storage(_storage_of(settings), options).close()


def storage_folder(settings: Settings) -> Path | None:
    """The storage, if it is a folder on this device."""
    location = urls.describe_url(_storage_of(settings))
    return Path(location.address) if location.protocol == "folder" else None


def display_url(url: str) -> str:
    """The storage's URL without credentials."""
    return urls.describe_url(url).safe_url


def _report_unused_variable(settings: Settings) -> None:
    """Say that $QUORUMVAULT_STORAGE names another storage than the profile uses."""
    url = os.environ.get(STORAGE_VARIABLE)
    if url and settings.storage and not urls.same_storage(url, settings.storage):
        say(
            f"${STORAGE_VARIABLE} is ignored, because this profile has a storage:"
            f" {one_line(display_url(settings.storage))}. To change it, give --storage."
        )


def _another_storage(former: Settings, options: BackupOptions) -> str | None:
    """The URL that the command names, if it is not the storage of the profile."""
    url = options.storage
    if url is None and former.storage is None:
        url = os.environ.get(STORAGE_VARIABLE) or None
    if url is None:
        return None
    saved_settings.check_url(
        url, f"${STORAGE_VARIABLE}" if options.storage is None else "--storage"
    )
    url = urls.absolute_url(url)
    is_known = former.storage is not None and urls.same_storage(url, former.storage)
    return None if is_known else url


def merge(former: Settings, options: BackupOptions) -> Settings:
    """The profile's settings, replaced by what the command line gives."""
    changes: dict[str, object] = {}
    storage = _another_storage(former, options)
    if storage is not None:  # the saved options belong to the former one
        changes |= {"storage": storage, "storage_options": ()}
    elif options.storage and "://" in options.storage and "@" in options.storage:
        changes["storage"] = urls.absolute_url(options.storage)  # perhaps as another user
    if options.storage_option:
        changes["storage_options"] = saved_settings.storage_options(options.storage_option)
    if isinstance(options, BackupVaultOptions):
        if options.connection_file is not None:
            endpoints = tuple(options.endpoint or ())
            changes |= {"connection": absolute(options.connection_file), "endpoints": endpoints}
        elif options.endpoint:
            endpoints = tuple(options.endpoint)
            changes |= {"connection": None, "endpoints": endpoints, "previous_token_file": None}
        for name, path in (
            ("ca", options.ca),
            ("token_file", options.token_file),
            ("previous_token_file", options.previous_token_file),
        ):
            if path is not None:
                changes[name] = absolute(path)
        if options.account is not None:
            changes["account"] = options.account
    return msgspec.structs.replace(former, **changes | _token_changes(options))


def _token_changes(options: BackupOptions) -> dict[str, object]:
    """Return the settings to change because the options name another source of tokens.

    A token command replaces the saved token file, and a token file replaces the saved command.
    """
    if isinstance(options, BackupVaultOptions):
        check_one_token(options)
        if options.token_file is not None:
            return {"token_command": None}
    if (text := _given_token_command(options)) is not None:
        return {"token_command": TokenCommand.here(text), "token_file": None}
    return {}


def _given_token_command(options: BackupOptions) -> str | None:
    if isinstance(options, BackupVaultOptions | BackupCreateOptions):
        return options.token_command
    return None


def absolute(path: Path) -> str:
    """Return the absolute path, without resolving links."""
    return os.path.abspath(path)  # noqa: PTH100 - does not resolve links


# ---------------------------------------------------------------- vault


def _vault_options(settings: Settings, timeout_s: float = DEFAULT_TIMEOUT_S) -> VaultOptions:
    return VaultOptions(
        connection_file=_path(settings.connection),
        account=settings.account,
        endpoint=list(settings.endpoints),
        ca=_path(settings.ca),
        token_file=_path(settings.token_file),
        previous_token_file=_path(settings.previous_token_file),
        timeout=timeout_s,
    )


def _path(text: str | None) -> Path | None:
    return None if text is None else Path(text)


def check_vault_options(session: Session) -> None:
    """Check that the settings say where the vault is, before anything is asked or created.

    Raises:
        typer.BadParameter, ConnectionFileError: the settings do not say it.

    """
    settings = session.settings
    for option, path in (
        ("--connection", settings.connection),
        ("--token-file", settings.token_file),
        ("--previous-token-file", settings.previous_token_file),
    ):
        if path is not None and Path(path).is_fifo():
            raise typer.BadParameter(f"the profile remembers {option}: give a file, not a pipe")
    vault_access(_vault_options(settings), session.tokens)


def _timeout_s(options: BackupOptions) -> float:
    return options.timeout if isinstance(options, BackupVaultOptions) else DEFAULT_TIMEOUT_S


def _tokens(profile: Path, settings: Settings, options: BackupOptions) -> Callable[[], str] | None:
    if settings.token_command is None:
        return None
    tokens = CommandTokens(settings.token_command, _timeout_s(options))

    def of_own_profile() -> str:
        """Run the saved token command, but only for the user who owns the profile.

        Root may use another user's profile, but that user must not be able to choose what root
        runs.
        """
        if profile.stat().st_uid != os.geteuid():
            raise Denied(
                "the saved --token-command is run only for the owner of the profile; run this"
                " command as that user"
            )
        return tokens()

    return of_own_profile if _given_token_command(options) is None else tokens


def _vault_opener(
    settings: Settings, options: BackupOptions, tokens: Callable[[], str] | None
) -> Callable[[Path], Vault]:
    """Return a function that opens the vault on demand. A key with 64 digits needs no vault."""
    is_named = isinstance(options, BackupVaultOptions) and options.account
    if settings.connection is None and not is_named:
        # Without a file, the saved name may be only a label, and a profile cannot change it.
        settings = msgspec.structs.replace(settings, account=None)
    wanted = _vault_options(settings, _timeout_s(options))

    def open_vault(state: Path) -> Vault:
        try:
            access = vault_access(wanted, tokens, nfd_guess=True)
        except typer.BadParameter as error:  # a backup's warning quotes only errors that it knows
            raise InputError(error.message) from error
        if tokens is not None:  # a slow command must not use up a backup's short wait for the vault
            tokens()
        return access.open_vault(state)

    return open_vault


def _check_account(backup: Backup, former: Settings, settings: Settings) -> None:
    """Refuse a change of account if the profile's key is protected by a password."""
    if settings.account != former.account and backup.status().mode == "password":
        raise Refused(
            f"this profile belongs to the account {former.account}: use another profile"
            " (--profile NAME) for another account. If the account has a new name, give it to"
            " `quorumvault backup change-password --new-account`",
            Exit.CONFLICT,
            "other-account",
        )


def _for_account(
    profile: Path, former: Settings, settings: Settings, open_vault: Callable[[Path], Vault]
) -> Callable[[Path], Vault]:
    """Wrap `open_vault` so that it starts a new state file if the account has changed.

    What the vault answered for a mistyped account must not affect the right one. So the account is
    saved in the profile before the first call to the vault.
    """
    if settings.account in {None, former.account}:
        return open_vault

    def open_first(state: Path) -> Vault:
        now = saved_settings.load(profile)
        if now.account == settings.account:  # the account is already saved
            return open_vault(state)
        if now.account is not None:
            file = SavedState(state)
            with file.locked():
                if file.has_open_registration():
                    raise Refused(
                        f"an unfinished registration belongs to the account {now.account}: use"
                        " that account, or another --profile",
                        Exit.CONFLICT,
                        "other-account",
                    )
                state.unlink(missing_ok=True)
        saved_settings.save(profile, msgspec.structs.replace(now, account=settings.account))
        return open_vault(state)

    return open_first
