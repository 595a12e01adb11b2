"""The `quorumvault backup` commands that create or replace the key, or manage its protection.

Each command says in advance which secrets and backups will stop working. After an interruption, or
when the vault did not answer, the same command completes what was begun.
"""

from __future__ import annotations

import dataclasses
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from quorumvault.backup.errors import AlreadyEnabled, KeyReplaced, KeyUnknown
from quorumvault.backup.key.digits import show_digits as digits_of
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.key.manager import WARNING
from quorumvault.backup.key.replaced_keys import REPLACED
from quorumvault.backup.options import CreateOptions
from quorumvault.storage.messages import message_of
from quorumvault_cli.backup import held_key, prompts
from quorumvault_cli.backup.advice import with_advice
from quorumvault_cli.backup.create import report_created, report_doubts, run_backup, sources_of
from quorumvault_cli.backup.errors import Refused
from quorumvault_cli.backup.options import Lock, refuse_unused
from quorumvault_cli.backup.output import as_dict, device_text, plain
from quorumvault_cli.backup.session import (
    CONTINUES,
    check_storage,
    check_vault_options,
    open_session,
    storage_folder,
)
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.output import one_line
from quorumvault_cli.terminal import can_ask, choose, confirm, say

if TYPE_CHECKING:
    from quorumvault.backup.key.manager import Secured
    from quorumvault_cli.backup.options import BackupOptions, BackupVaultOptions
    from quorumvault_cli.backup.session import Session

METHODS: Final = """\
How is the backup's key to be protected?
  password  You remember a password. The vault stores the key
            under it, cannot read it, and destroys it after too
            many wrong guesses (by default 10).
  key       You keep 64 digits yourself, on paper or in a
            password manager. No vault is used; anybody with
            the digits and the backup can read the files."""
OTHER_STORAGES: Final = (
    "Any other disk or storage of this account will open only with the 64 digits of the old key,"
    " until its next backup under the new key."
)
LOCKING: Final = "Protecting the key at three data centers …"


def enable(
    options: BackupVaultOptions,
    lock: Lock | None,
    password_file: str | None,
    digits_file: Path | None,
    *,
    replace: bool,
    also_digits: bool,
) -> None:
    """Create a key and protect it."""
    with open_session(
        options, "The same command continues what was begun, or starts again."
    ) as session:
        before = session.backup.status()
        if before.mode != "off":
            if before.unfinished is not None:
                unfinished = with_advice(message_of(before, before.unfinished))
                raise AlreadyEnabled(f"{unfinished}; see `quorumvault backup status`")
            raise AlreadyEnabled(
                f"backups are on already, by {before.mode}: see `quorumvault backup status`."
                " To change how they are locked, use `switch`, `change-password` or `new-key`"
            )
        check_storage(session.settings)
        if (folder := storage_folder(session.settings)) and not folder.parent.is_dir():
            missing = one_line(str(folder.parent))
            say(f"Before the first backup, create the folder {missing} or connect its disk.")
        session.report_unfinished()
        if also_digits:
            if lock is Lock.KEY:
                raise typer.BadParameter(
                    "--also-digits and --key exclude each other; give only one"
                )
            prompts.check_digits_file(digits_file, storage_folder(session.settings), new=True)
        method = Lock.PASSWORD if also_digits else lock
        method = method or _method_of_files(password_file, digits_file) or _ask_method()
        _check_used(method, password_file, digits_file, replace=replace, also_digits=also_digits)
        held_key.warn_of_earlier_backups(session)
        if method is Lock.PASSWORD:
            check_vault_options(session)
            replacing = _may_replace(session, replace=replace)
            password = _new_password(session, password_file)
            say(LOCKING)
            session.save()
            secured = session.backup.enable_with_password(
                password, hints=_hints(session), replace=replacing
            )
            if also_digits:
                _give_spare_digits(session, digits_file)
            else:
                say("In case you forget it: `quorumvault backup show-digits` gives a spare way in.")
        else:
            prompts.check_digits_file(digits_file, storage_folder(session.settings))
            say(WARNING["digits"], style="yellow")
            session.save()
            digits = prompts.verify_digits(session.backup.make_digits(), digits_file)
            secured = session.backup.enable_with_digits(digits)
        _report_secured(
            session,
            secured,
            f"Backups are on, by {secured.mode}. Next: `quorumvault backup create PATHS…`.",
        )


def change_password(
    options: BackupVaultOptions, password_file: str | None, *, replace: bool, new_account: bool
) -> None:
    """Protect the same key with another password, perhaps under another account."""
    with open_session(options, CONTINUES, new_account=new_account) as session:
        session.report_unfinished()
        if new_account:
            session.lock()
        else:
            _require_password(session)
        check_vault_options(session)
        password = _new_password(session, password_file)
        say(LOCKING)
        secured = session.backup.change_password(
            password, hints=_hints(session), replace=replace, new_account=new_account
        )
        session.save()
        text = "The password is changed; the old one no longer works."
        if new_account:
            text = "The key is stored under this account. The record of a former account stays."
        _report_secured(session, secured, f"{text} Nothing was uploaded.")


def switch(
    options: BackupVaultOptions,
    lock: Lock | None,
    password_file: str | None,
    digits_file: Path | None,
    *,
    replace: bool,
) -> None:
    """Change the key's protection from a password to 64 digits, or back."""
    with open_session(options, CONTINUES) as session:
        session.report_unfinished()
        is_switching = session.is_switching()
        now = Lock.PASSWORD if is_switching else session.lock()
        wanted = lock or (Lock.KEY if now is Lock.PASSWORD else Lock.PASSWORD)
        if wanted is now and not is_switching:
            raise Refused(
                f"backups are protected by {_name(now)} already", Exit.CONFLICT, "same-lock"
            )
        _check_used(wanted, password_file, digits_file, replace=replace)
        check_vault_options(session)
        if wanted is Lock.KEY:
            prompts.check_digits_file(digits_file, storage_folder(session.settings))
            say("Once you have typed the digits back, the password stops working, and the vault")
            say("deletes its copy of the key. The backup does not change.")
            say(WARNING["digits"], style="yellow")
            digits = prompts.verify_digits(session.backup.switch_to_digits(), digits_file)
            secured = session.backup.confirm_digits(digits)
        else:
            replacing = replace if is_switching else _may_replace(session, replace=replace)
            say("The vault will store the key under a password. The backup does not change, and")
            say("the 64 digits can still open it: keep them as a spare way in, or destroy them.")
            password = _new_password(session, password_file)
            say(LOCKING)
            secured = session.backup.switch_to_password(
                password, hints=_hints(session), replace=replacing
            )
        session.save()
        _report_secured(session, secured, f"Backups are now protected by {_name(wanted)}.")


def new_key(
    options: BackupVaultOptions,
    given: CreateOptions,
    exclude_files: list[Path],
    password_file: str | None,
    digits_file: Path | None,
    *,
    leaked: bool,
    also_digits: bool,
    old_digits_file: Path | None,
    no_other_storage: bool,
    replace: bool,
    yes: bool,
) -> None:
    """Create a new key, upload everything with it, and then replace the old key with it."""
    with open_session(options, f"The old key and its backup are complete. {CONTINUES}") as session:
        session.report_unfinished()
        lock = session.lock()
        _check_used(lock, password_file, digits_file, replace=replace, also_digits=also_digits)
        if leaked or lock is Lock.KEY:
            refuse_unused(
                "--leaked gives up the older backups" if leaked else "you have the old digits",
                old_digits_file=old_digits_file,
                no_other_storage=no_other_storage,
            )
        status = session.backup.status(ask_storage="briefly")
        if status.key_replaced and not (leaked or status.unfinished):
            raise KeyReplaced(REPLACED)  # before the user writes down digits for nothing
        sources = sources_of(session, given, exclude_files)
        renews_spare = also_digits and lock is Lock.PASSWORD
        if renews_spare:
            prompts.check_digits_file(digits_file, storage_folder(session.settings), new=True)
        _explain_new_key(session, leaked=leaked)
        prompts.require_yes("Create a new key?", yes=yes)
        password = digits = old_digits = None
        if lock is Lock.PASSWORD:
            check_vault_options(session)
            if not (leaked or no_other_storage):
                old_digits = _keep_old_digits(session, old_digits_file)
                no_other_storage = old_digits is None
            password = _new_password(session, password_file)
        else:
            prompts.check_digits_file(digits_file, storage_folder(session.settings))
            say(WARNING["digits"], style="yellow")
            digits = prompts.verify_digits(session.backup.make_digits(leaked=leaked), digits_file)
            say("Keep the old digits until every storage has a backup under the new key.")
        make = partial(
            session.backup.new_key,
            sources.options.paths,
            password=password,
            digits=digits,
            leaked=leaked,
            old_digits=old_digits,
            no_other_storage=no_other_storage,
            replace=replace,
            hints=_hints(session),
            exclude=sources.options.exclude,
            skip_unreadable=sources.options.skip_unreadable,
            require_files=sources.options.require_files,
        )
        run = run_backup(session, sources, make)
        if renews_spare:
            _give_spare_digits(session, digits_file)
            notices = (each for each in run.made.notices if each.code != "spare-digits-outdated")
            run.made = dataclasses.replace(run.made, notices=tuple(notices))
        report_created(session, sources, run)


def _explain_new_key(session: Session, *, leaked: bool) -> None:
    say("This creates a new key and uploads all files again.")
    if not leaked:
        say("The older backups in this storage stay until they expire; the new key opens them too.")
        say(OTHER_STORAGES, style="yellow")
        return
    say("Once the new backup is complete and verified, all these are erased:", style="yellow")
    for each in session.backup.devices():
        say(f"  {device_text(each)}")
    say("First restore what only they have. Other devices here stop until they have the new key.")
    say("On another disk, this device's next backup erases the older backups of all devices too.")
    say("A device with a storage of its own keeps its backups until it also reports the leak.")


def _keep_old_digits(session: Session, file: Path | None) -> str | None:
    """Have the user keep the old key's digits, if another storage still needs that key.

    Return the digits as the user has confirmed them, or None if there is no such storage.
    """
    # `show_digits` would first finish an interrupted change, and so might show the new key.
    key = FileKeyStore(session.profile).load("current")
    if key is None:
        raise KeyUnknown("this device does not have the old key: run `quorumvault backup recover`")
    if file is None:
        if not can_ask():
            raise typer.BadParameter(
                "there is no terminal to ask about other disks and storages: give"
                " --old-digits-file FILE to keep them, or --no-other-storage"
            )
        say("Is there another disk or storage to keep, of this device or of another one?")
        say("  keep  Write down the old digits for it.")
        say("  none  There is none, or its backups are not needed.")
        if choose("Which", ["keep", "none"]) == "none":
            return None
    option = "--old-digits-file"
    prompts.check_digits_file(file, storage_folder(session.settings), option=option)
    typed = prompts.verify_digits(digits_of(key), file, option)
    say("Keep these digits, and earlier ones, until every storage has a backup under the new key.")
    return typed


def abandon(options: BackupVaultOptions) -> None:
    """Discard an unfinished new key, or digits that were not typed back."""
    with open_session(options, CONTINUES) as session:
        if session.backup.status().disabling:
            raise Refused(
                "`disable` was interrupted: finish it, or cancel it with"
                " `quorumvault backup disable --cancel`, first",
                Exit.CONFLICT,
                "disable-unfinished",
            )
        after = session.backup.abandon()
        valid = "" if session.report_replaced() else "; the previous key is still valid"
        session.report(as_dict(after), f"Discarded{valid}.")


def show_digits(options: BackupOptions, digits_file: Path | None) -> None:
    """Show the digits of the key, or write them to a file."""
    with open_session(options, "Nothing was changed.") as session:
        session.lock()
        prompts.check_digits_file(digits_file, storage_folder(session.settings))
        _give_spare_digits(session, digits_file)
        session.report(as_dict(session.backup.status()), "They are valid until `new-key`.")


def _give_spare_digits(session: Session, digits_file: Path | None) -> None:
    say("Anybody with the 64 digits and the storage can read the files.", style="yellow")
    try:
        prompts.verify_digits(session.backup.show_digits(), digits_file)
    except (typer.BadParameter, KeyboardInterrupt, EOFError):
        say("Backups stay on. To get the digits later, run `quorumvault backup show-digits`.")
        raise


def check_password(options: BackupOptions, password_file: str | None) -> None:
    """Test the password on this device."""
    with open_session(options, "Nothing was changed.") as session:
        _require_password(session)
        if not session.backup.check_password(prompts.current_password(password_file)):
            raise Refused(
                "that is not the password; no guess was used. If you have forgotten it,"
                " `quorumvault backup change-password` sets a new one",
                Exit.DENIED,
                "password-differs",
            )
        lock = session.backup.status().lock
        session.report(
            {"correct": True, "lock": plain(lock)},
            "That is the password, unless another device has changed it since the last backup.",
        )
        if lock is not None and lock.warning:
            session.report_lock(lock)


# ---------------------------------------------------------------- questions


def _require_password(session: Session) -> None:
    if session.lock() is not Lock.PASSWORD:
        raise Refused(
            "this backup has 64 digits and no password;"
            " `quorumvault backup switch --password` changes that",
            Exit.CONFLICT,
            "no-password",
        )


def _name(lock: Lock) -> str:
    return "a password" if lock is Lock.PASSWORD else "64 digits"


def _check_used(
    lock: Lock,
    password_file: str | None,
    digits_file: Path | None,
    *,
    replace: bool = False,
    also_digits: bool | None = None,
) -> None:
    """Refuse options that do not apply to the chosen protection, a password or 64 digits.

    `also_digits` is None if the command does not have that option.
    """
    why = f"the key will be protected by {_name(lock)}"
    if lock is Lock.KEY:
        refuse_unused(why, password_file=password_file, replace=replace)
    elif not also_digits:
        spare = "" if also_digits is None else " and --also-digits is not given"
        refuse_unused(why + spare, digits_file=digits_file)


def _method_of_files(password_file: str | None, digits_file: Path | None) -> Lock | None:
    if password_file is not None and digits_file is not None:
        raise typer.BadParameter(
            "--password-file and --digits-file exclude each other; give only one"
        )
    if password_file is not None:
        return Lock.PASSWORD
    return Lock.KEY if digits_file is not None else None


def _ask_method() -> Lock:
    if not can_ask():
        raise typer.BadParameter(
            "there is no terminal to ask how to lock the backups: give --password or --key"
        )
    say(METHODS)
    return Lock(choose("Which", [each.value for each in Lock]))


def _new_password(session: Session, source: str | None) -> str | bytes:
    say(WARNING["password"], style="yellow")
    return prompts.new_password(source, _hints(session))


def _hints(session: Session) -> list[str]:
    """Return words that make a password weak, because an attacker would try them first."""
    account = session.settings.account
    return ["quorumvault", *([account] if account else [])]


def _may_replace(session: Session, *, replace: bool) -> bool:
    """Whether the vault may destroy the key that it holds for other backups.

    Returns:
        False when there is no such key.
    """
    if replace:
        return True
    with session.vault() as vault:
        seen = vault.status()
    is_repeat = seen.mine and session.backup.status().unfinished is not None
    if is_repeat or seen.state not in {"active", "exhausted"}:
        return False
    warning = (
        "the vault has a key for this account already, from earlier backups or another device; a"
        " new key destroys it, and no password will open its backups again, in any storage"
    )
    if not can_ask():
        raise Refused(
            f"{warning}. To turn backups on with that key and its password: `quorumvault backup"
            " recover`; to restore files: `quorumvault backup restore`; to destroy it: --replace",
            Exit.CONFLICT,
            "key-in-vault",
        )
    say(f"{warning[0].upper()}{warning[1:]}.", style="yellow")
    say("To turn backups on with that key and its password, run `quorumvault backup recover`.")
    say("To restore files first, run `quorumvault backup restore`.")
    if not confirm("Destroy it?"):
        raise Failure("nothing was changed", Exit.CANCELLED)
    return True


def _report_secured(session: Session, secured: Secured, text: str) -> None:
    report_doubts(secured.doubts)
    if secured.others:
        say(
            "The vault also has a key of another device for this account. It was not changed, and"
            " its password still works.",
            style="yellow",
        )
    session.report(as_dict(secured), text)
