"""`quorumvault backup`: end-to-end encrypted backups.

Results go to stdout; messages, questions and progress to stderr. Passwords and digits are typed, or
read from a file or stdin; they are never an argument, because other users can read those (I11).
"""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorumvault.backup.options import Check, CreateOptions
from quorumvault_cli.backup.options import (
    AlsoDigits,
    At,
    BackupCreateOptions,
    BackupOptions,
    BackupVaultOptions,
    Device,
    DigitsFile,
    Exclude,
    ExcludeFile,
    HasDigits,
    HasPassword,
    KeyFlag,
    Lock,
    NewDigitsFile,
    Number,
    PasswordFlag,
    Paths,
    Recovery,
    Replace,
    Selection,
    SkipUnreadable,
    YesGuess,
    refuse_unused,
    select,
)
from quorumvault_cli.options import PasswordFile, Yes, with_options

app = typer.Typer(no_args_is_help=True)


def _at_most_one(options: BackupOptions, **given: object) -> None:
    from quorumvault_cli.backup.session import reporting_errors

    names = [f"--{name.replace('_', '-')}" for name, value in given.items() if value]
    if len(names) > 1:
        with reporting_errors(options.output):
            raise typer.BadParameter(f"{' and '.join(names)} exclude each other; give only one")


def _select(
    options: BackupOptions, number: int | None, at: str | None, device: str | None
) -> Selection:
    from quorumvault_cli.backup.session import reporting_errors

    with reporting_errors(options.output):
        return select(number, at, device)


def _lock(options: BackupOptions, *, password: bool, key: bool) -> Lock | None:
    _at_most_one(options, password=password, key=key)
    if password:
        return Lock.PASSWORD
    return Lock.KEY if key else None


def _given_lock(
    options: BackupOptions,
    password_file: str | None,
    digits_file: str | None,
    *,
    password: bool,
    key: bool,
) -> Lock | None:
    """Return whether the options select the password or the 64 digits; None if they select neither.

    Options that contradict each other are refused.
    """
    _at_most_one(options, password_file=password_file, digits_file=digits_file)
    _at_most_one(options, password=password, digits_file=digits_file)
    _at_most_one(options, key=key, password_file=password_file)
    return _lock(
        options, password=password or password_file is not None, key=key or digits_file is not None
    )


@app.command()
@with_options
def enable(
    options: BackupVaultOptions,
    password: PasswordFlag = False,
    key: KeyFlag = False,
    password_file: PasswordFile = None,
    digits_file: NewDigitsFile = None,
    replace: Replace = False,
    also_digits: AlsoDigits = False,
) -> None:
    """Create a backup key, and either protect it with a password or show it as 64 digits."""
    lock = _lock(options, password=password, key=key)

    from quorumvault_cli.backup import keys

    keys.enable(options, lock, password_file, digits_file, replace=replace, also_digits=also_digits)


@app.command("create")
@with_options
def create_(
    options: BackupCreateOptions,
    paths: Paths = None,
    exclude: Exclude = None,
    exclude_file: ExcludeFile = None,
    skip_unreadable: SkipUnreadable = False,
    check: Annotated[
        Check,
        typer.Option(description="Verify only the new data after the upload, or all data."),
    ] = Check.NEW,
    keep: Annotated[
        int | None,
        typer.Option(
            metavar="DAYS",
            description="How long to keep a backup after a newer one is made.",
            show_default="the saved value, or 30",
        ),
    ] = None,
    drop: Annotated[
        list[Path] | None,
        typer.Option(
            metavar="PATH",
            readable=False,
            description="Stop backing up this path, and stop carrying it over from earlier "
            "backups.",
        ),
    ] = None,
    device_name: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            description="The name that `backup list` shows for this device.",
            show_default="the saved value, or the host name",
        ),
    ] = None,
    new_disk: Annotated[
        bool,
        typer.Option("--new-disk", description="Allow a storage that lacks the earlier backups."),
    ] = False,
) -> None:
    """Create a backup, and remove expired ones.

    With PATHS, it reads only those and adds them to the saved paths; other saved paths are carried
    over from the last backup. Without PATHS, it reads all saved paths, with the saved exclusions.
    If a file cannot be read, its last backed-up version is carried over, and the exit code is 9.
    The exit code is also 9 if the backup is stored, but this device may have the last copy of its
    key: the vault has lost or replaced the key, or has not answered for 30 days.
    """
    from quorumvault_cli.backup import create

    wanted = CreateOptions(
        paths=paths or [],
        exclude=exclude or [],
        skip_unreadable=skip_unreadable,
        keep_days=keep,
        drop=drop or [],
        new_disk=new_disk,
        check=check,
    )
    create.back_up(options, wanted, exclude_file or [], device_name)


@app.command("list")
@with_options
def list_(
    options: BackupOptions,
    files: Annotated[
        bool, typer.Option("--files", description="List the files in a backup.")
    ] = False,
    at: At = None,
    device: Device = None,
    number: Number = None,
) -> None:
    """List the backups of all devices, or the files in one backup."""
    from quorumvault_cli.backup import work

    if files or at is not None:
        work.list_files(options, _select(options, number, at, device))
    else:
        work.list_backups(options, device, number)


@app.command()
@with_options
def verify(
    options: BackupOptions, at: At = None, device: Device = None, number: Number = None
) -> None:
    """Read a whole backup and check every byte, without restoring it."""
    from quorumvault_cli.backup import work

    work.verify(options, _select(options, number, at, device))


@app.command()
@with_options
def restore(
    options: BackupVaultOptions,
    target: Annotated[
        Path, typer.Argument(description="The folder to restore into. It is created if necessary.")
    ],
    only: Annotated[
        list[str] | None,
        typer.Option(metavar="PATH", description="Restore only this file, folder or glob pattern."),
    ] = None,
    exclude: Exclude = None,
    exclude_file: ExcludeFile = None,
    at: At = None,
    device: Device = None,
    number: Number = None,
    missing: Annotated[
        bool, typer.Option("--missing", description="Restore only the files that TARGET lacks.")
    ] = False,
    from_older: Annotated[
        bool, typer.Option("--from-older", description="Use older versions of damaged files.")
    ] = False,
    password: HasPassword = False,
    key: HasDigits = False,
    password_file: PasswordFile = None,
    digits_file: DigitsFile = None,
    yes: YesGuess = False,
) -> None:
    """Restore files from a backup. Existing files are never overwritten.

    On a new device, the command first asks for the password or the 64 digits, and saves the key. If
    the backup is damaged, it restores the intact files, lists the damaged ones and exits with 4.
    """
    lock = _given_lock(options, password_file, digits_file, password=password, key=key)
    selection = _select(options, number, at, device)

    from quorumvault_cli.backup import exclusions, recover
    from quorumvault_cli.backup.session import reporting_errors

    recovery = Recovery(lock, password_file, digits_file, yes)
    with reporting_errors(options.output):
        excluded = [*(exclude or ()), *exclusions.read_files(exclude_file or ())]
    wanted = {"only": only or [], "exclude": excluded, "missing": missing, "from_older": from_older}
    recover.restore(options, target, selection, recovery, wanted)


@app.command("recover")
@with_options
def recover_(
    options: BackupVaultOptions,
    password: HasPassword = False,
    key: HasDigits = False,
    password_file: PasswordFile = None,
    digits_file: DigitsFile = None,
    link_keys: Annotated[
        bool,
        typer.Option(
            "--link-keys",
            description="Let a new key from another storage open the backups under this "
            "device's old key.",
        ),
    ] = False,
    yes: YesGuess = False,
) -> None:
    """Recover the key without restoring files.

    Run it on a new device, or after another device has run `backup new-key`.
    """
    lock = _given_lock(options, password_file, digits_file, password=password, key=key)

    from quorumvault_cli.backup import recover

    recover.recover(options, Recovery(lock, password_file, digits_file, yes, link_keys))


@app.command()
@with_options
def status(
    options: BackupVaultOptions,
    guesses: Annotated[
        bool,
        typer.Option("--guesses", description="Also ask the vault how many guesses remain."),
    ] = False,
) -> None:
    """Show the backup settings and the last backup of this device."""
    from quorumvault_cli.backup import work

    work.status(options, guesses=guesses)


@app.command("check-password")
@with_options
def check_password(options: BackupOptions, password_file: PasswordFile = None) -> None:
    """Test whether you still know the password. The test is local, so it costs no guess."""
    from quorumvault_cli.backup import keys

    keys.check_password(options, password_file)


@app.command("show-digits")
@with_options
def show_digits(options: BackupOptions, digits_file: NewDigitsFile = None) -> None:
    """Show the key as 64 digits, which open the backups if you forget the password."""
    from quorumvault_cli.backup import keys

    keys.show_digits(options, digits_file)


@app.command("change-password")
@with_options
def change_password(
    options: BackupVaultOptions,
    password_file: PasswordFile = None,
    replace: Replace = False,
    new_account: Annotated[
        bool,
        typer.Option("--new-account", description="Store the key under the account's new id."),
    ] = False,
) -> None:
    """Change the password. The key stays the same, so nothing is uploaded again."""
    from quorumvault_cli.backup import keys

    keys.change_password(options, password_file, replace=replace, new_account=new_account)


@app.command()
@with_options
def switch(
    options: BackupVaultOptions,
    password: PasswordFlag = False,
    key: KeyFlag = False,
    password_file: PasswordFile = None,
    digits_file: NewDigitsFile = None,
    replace: Replace = False,
) -> None:
    """Switch from a password to 64 digits, or back. The key stays the same."""
    lock = _lock(options, password=password, key=key)

    from quorumvault_cli.backup import keys

    keys.switch(options, lock, password_file, digits_file, replace=replace)


@app.command("new-key")
@with_options
def new_key(
    options: BackupVaultOptions,
    paths: Paths = None,
    exclude: Exclude = None,
    exclude_file: ExcludeFile = None,
    skip_unreadable: SkipUnreadable = False,
    password_file: PasswordFile = None,
    digits_file: NewDigitsFile = None,
    also_digits: AlsoDigits = False,
    old_digits_file: Annotated[
        Path | None,
        typer.Option(
            description="Write the old key's 64 digits to this file, for other disks and storages."
        ),
    ] = None,
    no_other_storage: Annotated[
        bool,
        typer.Option(
            "--no-other-storage", description="No other disk or storage has backups to keep."
        ),
    ] = False,
    leaked: Annotated[
        bool,
        typer.Option("--leaked", description="Erase all devices' backups that use the old key."),
    ] = False,
    replace: Replace = False,
    abandon: Annotated[
        bool, typer.Option("--abandon", description="Discard an unfinished new key.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Create a new key and upload everything again. Older backups expire as usual.

    If the old key had a password, the new key gets one too. Otherwise you get 64 new digits.
    Other disks and storages open only with the old digits until their next backup.
    """
    from quorumvault_cli.backup import keys
    from quorumvault_cli.backup.session import reporting_errors

    _at_most_one(options, leaked=leaked, abandon=abandon)
    _at_most_one(options, old_digits_file=old_digits_file, no_other_storage=no_other_storage)
    if abandon:
        with reporting_errors(options.output):
            refuse_unused(
                "--abandon makes no key and no backup",
                PATHS=paths,
                exclude=exclude,
                exclude_file=exclude_file,
                skip_unreadable=skip_unreadable,
                password_file=password_file,
                digits_file=digits_file,
                also_digits=also_digits,
                old_digits_file=old_digits_file,
                no_other_storage=no_other_storage,
                replace=replace,
            )
        keys.abandon(options)
        return
    keys.new_key(
        options,
        CreateOptions(paths or [], exclude or [], skip_unreadable),
        exclude_file or [],
        password_file,
        digits_file,
        leaked=leaked,
        also_digits=also_digits,
        old_digits_file=old_digits_file,
        no_other_storage=no_other_storage,
        replace=replace,
        yes=yes,
    )


@app.command("forget")
@with_options
def forget_(
    options: BackupOptions,
    device: Annotated[
        str | None, typer.Argument(description="Another device's name in `backup list`.")
    ] = None,
    numbers: Annotated[
        list[int] | None,
        typer.Option("--backup", description="Remove this device's backup with this number."),
    ] = None,
    now: Annotated[
        bool,
        typer.Option("--now", description="Free the space at once, instead of after three days."),
    ] = False,
    yes: Yes = False,
) -> None:
    """Remove single backups of this device, or all backups of another device.

    It works on a full storage. The backups of a device never expire once it stops backing up.

    Do not use --now if other devices use the same synchronised folder or Google Drive: a backup
    that has not arrived there yet could lose files.
    """
    from quorumvault_cli.backup import forget

    forget.forget(options, device, numbers or [], now=now, yes=yes)


@app.command()
@with_options
def disable(
    options: BackupVaultOptions,
    delete_copies: Annotated[
        bool, typer.Option("--delete-copies", description="Also remove the backups of this device.")
    ] = False,
    no_other_device: Annotated[
        bool,
        typer.Option(
            "--no-other-device",
            description="No other device backs up to this storage, so --delete-copies may delete"
            " all data under the key.",
        ),
    ] = False,
    keep_copies: Annotated[
        bool,
        typer.Option("--keep-copies", description="Leave the backups in the storage."),
    ] = False,
    delete_vault_key: Annotated[
        bool,
        typer.Option(
            "--delete-vault-key",
            description="Also delete the key in the vault. No password will open any backup of this"
            " account, in any storage.",
        ),
    ] = False,
    give_up_key: Annotated[
        bool,
        typer.Option(
            "--give-up-key", description="Delete this device's key even if it is the last copy."
        ),
    ] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", description="Cancel an interrupted `backup disable`.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Turn backups off, and delete the key from this device.

    The vault keeps the key, unless you give --delete-vault-key or answer the question about it.
    Unless the vault confirms that it has the key, the command needs that option or --give-up-key.
    """
    _at_most_one(options, delete_copies=delete_copies, keep_copies=keep_copies, cancel=cancel)
    _at_most_one(options, delete_vault_key=delete_vault_key, cancel=cancel)
    _at_most_one(options, give_up_key=give_up_key, cancel=cancel)
    _at_most_one(options, no_other_device=no_other_device, cancel=cancel)

    from quorumvault_cli.backup import devices

    if cancel:
        devices.cancel_disable(options)
        return
    devices.disable(
        options,
        delete_copies=delete_copies if delete_copies or keep_copies else None,
        delete_vault_key=delete_vault_key,
        give_up_key=give_up_key,
        no_other_device=no_other_device,
        yes=yes,
    )
