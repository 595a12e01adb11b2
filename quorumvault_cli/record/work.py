"""Implements the commands of `quorumvault record`.

They have their own module, because the SDK takes a third of a second to import, and printing help
does not need it.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from functools import partial
from typing import TYPE_CHECKING, NoReturn

import msgspec
import typer

from quorumvault._internal import Confirmation, password_bytes, was_used
from quorumvault.errors import AlreadyRegistered, LastGuesses, Unfinished, VaultError, WeakPassword
from quorumvault.vault import Vault  # here, so that the SDK is imported before any secret is read
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import TextFormat
from quorumvault_cli.output import print_json
from quorumvault_cli.passwords import ask_guess
from quorumvault_cli.terminal import (
    ask_secret,
    can_ask,
    confirm_or_cancel,
    is_typed,
    say,
    source_path,
)
from quorumvault_cli.vault_access import disable_core_dumps, report_unused_pins, vault_access
from quorumvault_cli.vault_errors import exit_code, facts
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import place, read_password, read_text
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from quorumvault import RecordStatus, Registered
    from quorumvault_cli.options import RecordOptions
    from quorumvault_cli.vault_access import VaultAccess

_KEEP_KEY = "To keep it, use `quorumvault record recover` or `quorumvault record change-password`"
_HAS_KEY = f"the account has a key already. {_KEEP_KEY}. To destroy it, confirm with --replace"


@contextlib.contextmanager
def _open_vault(options: RecordOptions, *, guess: bool = False) -> Iterator[Vault]:
    """Open the vault with the account's state file."""
    with (
        _access(options, guess=guess) as access,
        access.open_vault(options.state or access.default_state) as vault,
    ):
        yield vault


@contextlib.contextmanager
def _access(options: RecordOptions, *, guess: bool = False) -> Iterator[VaultAccess]:
    """Yield the means to open the vault that the options name.

    An error of the SDK in the `with` block ends the command with that error's exit code.
    """
    disable_core_dumps()
    report_unused_pins(options)
    try:
        with failing({InputError: Exit.USAGE}):
            access = vault_access(options)
    except VaultError as error:
        raise Failure(str(error), exit_code(error)) from error
    try:
        yield access
    except VaultError as error:
        _fail(error, options.output, guess=guess)
    except InputError as error:
        raise Failure(str(error), Exit.USAGE) from error
    except ValueError as error:  # the length of a password or key
        raise typer.BadParameter(str(error)) from error


def _fail(error: VaultError, output: TextFormat, *, guess: bool) -> NoReturn:
    if output is TextFormat.JSON:
        print_json(facts(error))
    if isinstance(error, AlreadyRegistered) and not guess:
        raise Failure(_HAS_KEY, Exit.CONFLICT) from error
    if isinstance(error, WeakPassword):
        raise Failure(f"{error}, or give --allow-weak-password", exit_code(error)) from error
    charged = f" (guess counted: {error.charged})" if guess else ""
    raise Failure(f"{error}{charged}", exit_code(error)) from error


def register(
    options: RecordOptions,
    *,
    password_file: str | None,
    key_file: Path | None,
    resume: bool,
    abandon: bool,
    replace: bool,
    allow_weak: bool,
) -> None:
    """Register a key, or complete an interrupted registration."""
    with _open_vault(options) as vault:
        if resume:
            registered = vault.resume_registration()
            if registered is None:
                raise typer.BadParameter("there is no interrupted registration")
            _print_registered(registered, options.output)
            return
        key = None if key_file is None else _backup_key(key_file)
        password = _read_password(password_file, "--password-file")
        replacing = replace or _confirm_replacement(vault, options)
        store = partial(vault.register, replace=replacing, allow_weak_password=allow_weak)

        def register_under(chosen: str | bytes) -> Registered[bytes]:
            say("Registering at three data centers …")
            try:
                return store(chosen, key)
            except Unfinished:  # the SDK has accepted the password and the key
                if not abandon:
                    raise
                vault.abandon_registration()
                say("The interrupted registration is discarded.")
                return store(chosen, key)

        _print_registered(_with_new_password(register_under, password, "Password"), options.output)


def recover(options: RecordOptions, password_file: str | None, *, yes: bool) -> None:
    """Recover the key with one guess."""
    with _open_vault(options, guess=True) as vault:
        password = _read_password(password_file, "--password-file")
        _confirm_last_guess(vault, yes=yes)
        key = b64u_encode(vault.recover(password or ask_guess("Password")))
        if options.output is TextFormat.JSON:
            print_json({"backup_key": key})
        else:
            typer.echo(key)


def change_password(
    options: RecordOptions,
    old_file: str | None,
    new_file: str | None,
    *,
    yes: bool,
    allow_weak: bool,
) -> None:
    """Register the same key under another password; the key is not shown."""
    with _open_vault(options, guess=True) as vault:
        old = _read_password(old_file, "--password-file")
        new = _read_password(new_file, "--new-password-file")
        _confirm_last_guess(vault, yes=yes)
        old = old or ask_guess("Current password")
        change = partial(vault.change_password, old, allow_weak_password=allow_weak)
        registered = _with_new_password(change, new, "New password")
        _say_confirmation(registered, "The password is changed")
        if options.output is TextFormat.JSON:
            print_json(_registration_json(registered))


def _confirm_last_guess(vault: Vault, *, yes: bool) -> None:
    """Ask for confirmation, or require `--yes`, before using the last guess.

    A script that retries an outdated password must not destroy the key.
    """
    if yes or vault.status().guesses_remaining != 1:
        return
    warning = "1 guess remains, and a wrong password destroys the key permanently"
    if not can_ask():
        raise LastGuesses(f"{warning}. If you are sure of the password, give --yes")
    confirm_or_cancel(f"{warning}. Continue?")


def status(options: RecordOptions) -> None:
    """Print the account's status."""
    with _open_vault(options) as vault:
        _print_status(vault.status(), options.output)


def _account(options: RecordOptions) -> str:
    """Describe the account and its vault for a message, as they may come from the environment."""
    account = f"account {options.account!r}" if options.account else "the token's account"
    return f"{account} at {options.endpoint[0] if options.endpoint else options.connection_file}"


def delete(options: RecordOptions, *, yes: bool, final: bool) -> None:
    """Delete the key. Without `yes`, ask first. It creates no default state file."""
    with _access(options) as access:
        state = options.state or (access.default_state if access.has_default_state else None)
        is_known = state is not None and (access.has_default_state or os.path.lexists(state))
        with access.open_vault(state) as vault:
            if not yes:
                how = "permanently?" if final else "now? Only the tenant may be able to undo that."
                confirm_or_cancel(f"Delete the key of {_account(options)} {how}")
            seen = vault.status()
            vault.delete(final=final)
        if is_known and access.previous_state:
            _delete_in_both_vaults(access, final=final)
        if options.output is TextFormat.JSON:
            print_json({"state": "none", "had_key": seen.registration_id is not None})
        else:
            say(_describe_deletion(seen, final=final))


def _delete_in_both_vaults(access: VaultAccess, *, final: bool) -> None:
    """Delete the key in both the current and the previous vault of a succession.

    No state file is used, because a client whose state says that the key has moved would ignore a
    failure of the previous vault.
    """
    try:
        with access.open_vault(None) as vault:
            vault.delete(final=final)
    except VaultError:
        say(
            "The key is deleted in the current vault, but the previous vault may still have one."
            " Repeat the command. If that vault is gone, give the current vault's connection file."
        )
        raise


def _describe_deletion(before: RecordStatus, *, final: bool) -> str:
    if before.registration_id is not None:
        return "Deleted."
    if final and before.deleted_at is not None:
        return "The key was deleted earlier, and is now erased."
    if before.state == "locked":
        return "There was no key, because wrong guesses had destroyed it. The lock is deleted."
    if before.pending is not None:
        return "There was no key. An unfinished registration is deleted."
    if final and was_used(before.era):
        return "There was no key. If one was deleted earlier, it is now erased."
    if was_used(before.era):
        return "There was no key: it was deleted earlier, or has moved to another vault."
    return "There was no key: this account has never had one here. Check its name and the vault."


def _confirm_replacement(vault: Vault, options: RecordOptions) -> bool:
    """Return whether the account has a registration, and ask before a usable key is replaced.

    Repeating a command by accident must not destroy a key.
    """
    seen = vault.status()
    if seen.state in {"none", "locked"}:  # one node could hide the key
        seen = vault._confirmed_status(Confirmation(required=True)) or seen  # noqa: SLF001 - not for apps
    if seen.state in {"none", "locked"}:  # an exhausted key can still be saved by its last guess
        return seen.registration_id is not None
    if not sys.stdin.isatty():
        raise Failure(_HAS_KEY, Exit.CONFLICT)
    say(f"The account has a key already. {_KEEP_KEY}.")
    confirm_or_cancel(f"Registering permanently destroys the key of {_account(options)}. Continue?")
    return True


def _say_confirmation(registered: Registered, done: str) -> None:
    if registered.confirmed:
        say(f"{done}, and confirmed by three data centers.")
    else:
        say(f"{done}, but not confirmed:", style="yellow")
        for doubt in registered.doubts:
            say(f"  - {doubt}")
        say("To confirm it, run `quorumvault record recover` when all data centers are back.")


def _registration_json(registered: Registered) -> dict[str, object]:
    return {
        "registration_id": b64u_encode(registered.registration_id),
        "confirmed": registered.confirmed,
        "doubts": list(registered.doubts),
    }


def _print_registered(registered: Registered, output: TextFormat) -> None:
    _say_confirmation(registered, "Registered")
    key = None if registered.backup_key is None else b64u_encode(registered.backup_key)
    if output is TextFormat.JSON:
        print_json(_registration_json(registered) | {"backup_key": key})
    elif key is not None:
        typer.echo(key)
    else:
        say("Only the interrupted program knew its key; `quorumvault record recover` prints it.")


def _print_status(seen: RecordStatus, output: TextFormat) -> None:
    registration = None if seen.registration_id is None else b64u_encode(seen.registration_id)
    found: dict[str, object] = {
        "state": seen.state,
        "guesses_remaining": seen.guesses_remaining,
        "limit": seen.limit,
        "era": seen.era,
        "record_id": None if seen.record_id is None else seen.record_id.hex(),
        "registration_id": registration,
        "pending": None if seen.pending is None else b64u_encode(seen.pending),
        "restored": seen.restored,
        "move": seen.move,
        "abandoned_is_active": seen.abandoned_is_active,
        "deleted_at": seen.deleted_at and timestamp(seen.deleted_at.timestamp()),
        "undo_until": seen.undo_until and timestamp(seen.undo_until.timestamp()),
        "undone": seen.undone,
        "receipt": msgspec.to_builtins(seen.receipt),
    }
    if output is TextFormat.JSON:
        print_json(found)
        return
    del found["receipt"], found["restored"], found["abandoned_is_active"], found["undone"]
    for name, value in found.items():
        if value is not None:
            typer.echo(f"{name}: {value}")
    if seen.restored:
        typer.echo("restored: yes")
    if seen.undone:
        typer.echo("undone: yes")
    if seen.abandoned_is_active:
        say("The registration that you abandoned has taken effect, so its password is valid.")
    if seen.move in {"due", "unfinished"}:
        say("The previous vault still has the key: `quorumvault record recover` moves it.")


def _read_password(source: str | None, option: str) -> str | bytes | None:
    """The password in the option's file; None if it will be typed."""
    if source is None or is_typed(source):
        if not sys.stdin.isatty():
            raise typer.BadParameter(f"no terminal to type a password: use {option} FILE or -")
        return None
    password = read_password(source_path(source), option, say)
    try:
        password_bytes(password)
    except ValueError as error:
        raise InputError(f"{option} {source}: {error}; is it the right file?") from error
    return password


def _with_new_password(
    call: Callable[[str | bytes], Registered[bytes]], given: str | bytes | None, question: str
) -> Registered[bytes]:
    """Call `call` with the password `given`, or else ask for one until it is strong enough."""
    while given is None:
        try:
            return call(_ask_new_password(question))
        except WeakPassword as weak:
            say(f"Not accepted: {weak}.")
    return call(given)


def _ask_new_password(question: str) -> str:
    while True:
        password = ask_secret(question)
        if ask_secret("Repeat the password") == password:
            return password
        say("The passwords differ. Try again.")


def _backup_key(path: Path) -> bytes:
    where = place(path, "--key-file")
    line = read_text(path, "--key-file", secret=True).strip()
    form, _, text = "".join(line.split()).rpartition(":")
    if not form and re.fullmatch(r"(?i)(0x)?(-?[0-9a-f]{2}){16,}", text):
        raise InputError(
            f"{where} can be read as hex or as base64url; write hex: or base64url: before the key"
        )
    with contextlib.suppress(ValueError):
        if text and form == "hex":
            return bytes.fromhex(text.removeprefix("0x").replace("-", ""))
        if text and form in {"", "base64url"} and line.endswith(text):  # one word
            return b64u_decode(text.rstrip("=").replace("+", "-").replace("/", "_"))
    raise InputError(f"{where} holds no backup key; write it as base64url, or as hex:DIGITS")
