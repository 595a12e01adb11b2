"""What `quorumvault backup forget` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from quorumvault.backup.paths import comparable_device
from quorumvault_cli.backup import prompts
from quorumvault_cli.backup.output import as_dict, device_text, plural
from quorumvault_cli.backup.session import CONTINUES, open_session
from quorumvault_cli.terminal import say
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from quorumvault.backup.operations.forget import Freed
    from quorumvault_cli.backup.options import BackupOptions
    from quorumvault_cli.backup.session import Session

AT_ONCE: Final = (
    "`quorumvault backup forget --now` frees it at once, which is safe unless other devices use the"
    " same synchronised folder or Google Drive."
)


def forget(
    options: BackupOptions, device: str | None, numbers: list[int], *, now: bool, yes: bool
) -> None:
    """Remove the backups of another device or some of this one, and free their space."""
    with open_session(options, CONTINUES) as session:
        if (device is not None and numbers) or (device is None and not numbers and not now):
            raise typer.BadParameter("give either the name of another device, or --backup NUMBER")
        session.report_replaced()
        result: dict[str, object] = {}
        if device is not None:
            _confirm_device(session, device, yes=yes)
            gone = session.backup.forget(device)
            result = as_dict(gone)
            text = f"Removed {plural(gone.backups, 'backup')} of {gone.name}."
            if not now:
                session.report(result, f"{text} Later backups free the space, after three days.")
                return
            say(text)
        elif numbers:
            _confirm_backups(session, numbers, yes=yes)
            result["removed"] = removed = session.backup.forget_backups(numbers)
            say(f"Removed {_backups_text(removed)}." if removed else "That is removed already.")
        freed = session.backup.free_space(now=now)
        session.report(result | as_dict(freed), _freed_text(freed))


def _confirm_device(session: Session, name: str, *, yes: bool) -> None:
    devices = session.backup.devices(missing=True)
    for each in devices:
        if not each.own and comparable_device(each.name) == comparable_device(name):
            if each.backups:
                say(f"{device_text(each)}. Files that only they have are lost with them.")
            else:
                say(f"The missing backups of {each.name} stay lost, even if they come back.")
            if not any(other.backups for other in devices if other != each):
                say("The storage has no other backup.", style="yellow")
            prompts.require_yes("Remove them permanently?", yes=yes)


def _confirm_backups(session: Session, numbers: list[int], *, yes: bool) -> None:
    say(f"Files that are only in {_backups_text(numbers)} will be lost.")
    own = sum(each.backups for each in session.backup.devices() if each.own)
    if own and own <= len({*numbers}):
        say("This device will have no backup until it makes a new one.", style="yellow")
    prompts.require_yes("Remove permanently?", yes=yes)


def _backups_text(numbers: list[int]) -> str:
    return f"backup{'s' * (len(numbers) > 1)} {', '.join(map(str, numbers))}"


def _freed_text(freed: Freed) -> str:
    sentences = [f"Freed {size(freed.freed_bytes)}."] if freed.freed_bytes else []
    if freed.waiting_bytes:
        sentences.append(f"Daily backups free {size(freed.waiting_bytes)} after three days.")
    if freed.unannounced_bytes:
        amount = size(freed.unannounced_bytes)
        sentences.append(f"The storage is too full to schedule the removal of {amount}.")
    if freed.waiting_bytes or freed.unannounced_bytes:
        sentences.append(AT_ONCE)
    return " ".join(sentences) or "No space was freed: the remaining backups need all the data."
