"""Describes the changes to a backup key that can be interrupted, such as a new password.

A profile names at most one unfinished change; `manager` and `steps` carry it out. The functions
here need neither the disk nor the vault: they say whether finishing a change needs the vault or the
user's input, and what to tell the user about it.
"""

from __future__ import annotations

from typing import Final, Literal, TypeAlias

from msgspec import Struct, field

from quorumvault.backup.format.keys import KeyFolder
from quorumvault.storage.messages import Message, Remedy

Mode: TypeAlias = Literal["off", "password", "digits"]
Lock: TypeAlias = Literal["password", "digits"]

FINISH_SWITCH: Final = Remedy(
    "finish-switch", "Switch to the digits again to delete it, or give the switch up"
)


class Enable(Struct, frozen=True, forbid_unknown_fields=True, tag="enabling"):
    """An unfinished change: backups are being turned on with the key store's `next` key.

    Attributes:
        key_id: the id of that key, in hexadecimal.
        how: by password (the vault was or will be asked) or by digits (shown, not typed back yet).
        before: the vault's active registration before this change, in hexadecimal.
        registered: the registration that holds the new key; then only this device is left to
            update.
    """

    key_id: str
    how: Lock
    before: str | None = None
    registered: str | None = None


class ChangePassword(Struct, frozen=True, forbid_unknown_fields=True, tag="changing"):
    """An unfinished change: the current key is being registered under a new password."""

    before: str | None = None


class SwitchToDigits(Struct, frozen=True, forbid_unknown_fields=True, tag="to-digits"):
    """An unfinished change: the password is being replaced by the key's 64 digits.

    The digits were shown. Once the user has typed them back, the vault's record is deleted.
    """

    confirmed: bool = False


class NewKey(Struct, frozen=True, forbid_unknown_fields=True, tag="new-key"):
    """An unfinished change: the key is being replaced by the key store's `next` key.

    The current key stays valid until the new one has a backup, and a password or digits protect it.

    Attributes:
        key_id: the id of the new key.
        how: whether a password or digits protect it. This is the same as for the current key,
            unless the user switches to digits meanwhile.
        confirmed: the new digits were typed back.
        generation: the number of the first backup under the new key; 0 if there is none.
        created_s: when that backup was made.
        asking: the vault was or will be asked to register it.
        before: the vault's active registration before this change, in hexadecimal.
        registered: the registration that holds the new key, once the vault has accepted it.
    """

    key_id: str
    how: Lock
    confirmed: bool = False
    generation: int = 0
    created_s: int | None = None
    asking: bool = False
    before: str | None = None
    registered: str | None = None


class Disable(Struct, frozen=True, forbid_unknown_fields=True, tag="disabling"):
    """An unfinished change: backups are being turned off, but work until the key is deleted.

    Attributes:
        delete_copies: whether `folders` are deleted from the storage.
        folders: the storage folders of this device's keys.
        vault: the vault may have a record of this device.
        registration: the registration id of that record, if known.
        former: the change that was unfinished before.
        keeps_record: the user has not asked to delete that record. Each repeated call sets it anew.
        cleared: the only remaining step is to erase the key and the profile on this device.
    """

    delete_copies: bool
    folders: tuple[str, ...]
    vault: bool
    registration: str | None
    former: Enable | ChangePassword | SwitchToDigits | NewKey | None = None
    keeps_record: bool = field(default=False, name="shared")
    cleared: bool = False


Change: TypeAlias = Enable | ChangePassword | SwitchToDigits | NewKey | Disable


def tag_of(kind: type[Change]) -> str:
    """The name under which this kind of change is stored."""
    return str(kind.__struct_config__.tag)


def folder_of(key_id: str) -> str:
    """A key's folder in the storage."""
    return KeyFolder(key_id).name


def folders_of(key_id: str) -> tuple[str, str]:
    """A key's folders in formats 2 and 1."""
    return folder_of(key_id), KeyFolder(key_id, 1).name


def needs_vault(change: Change) -> bool:
    """Whether continuing this unfinished change may need the vault."""
    match change:
        case Enable():
            return change.how == "password" and change.registered is None
        case NewKey():
            return change.asking and change.registered is None
        case Disable():
            return change.vault
        case ChangePassword():
            return True
        case SwitchToDigits():
            return change.confirmed


def may_be_in_vault(change: Change | None) -> bool:
    """Whether the vault may hold a key of this device because of the change."""
    if isinstance(change, Enable | NewKey):
        return change.how == "password"
    return change is not None and needs_vault(change)


def needs_user(change: Change) -> bool:
    """Whether the change can continue only with the user's digits, password or decision."""
    match change:
        case Enable():
            return change.how == "digits"
        case NewKey():
            ready = change.confirmed and change.generation > 0
            return not (change.asking or change.registered or ready)
        case ChangePassword():
            return False
        case SwitchToDigits() | Disable():  # another device may be using the password by now
            return True


def leaves_password(change: Change | None) -> bool:
    """Whether digits now protect the key, but the old password may still work.

    That is the case until the vault confirms that it has deleted its record.
    """
    if isinstance(change, Disable):
        change = change.former
    return isinstance(change, SwitchToDigits) and change.confirmed


def is_replacing_key(change: Change | None) -> bool:
    """Whether only local steps are left, so that the new key may already be stored as current."""
    return (
        isinstance(change, Enable | NewKey) and not needs_user(change) and not needs_vault(change)
    )


def new_key_in_vault(change: Change | None) -> NewKey | None:
    """The new key that the vault may have accepted in place of the current one."""
    if isinstance(change, Disable):
        change = change.former
    return change if isinstance(change, NewKey) and needs_vault(change) else None


def describe(change: Change | None) -> str | None:
    """Tell the user which change was interrupted and what happens next; None if none was."""
    match change:
        case None:
            return None
        case Enable(how="password"):
            return (
                "turning backups on with a password was interrupted; the next call asks the vault"
                " for the state and finishes it"
            )
        case Enable():
            return "the 64 digits of a new key were made; backups are on once they are typed back"
        case ChangePassword():
            return (
                "setting a password was interrupted; the next call asks the vault whether the new"
                " one is valid, and finishes it; until then the old one may still be valid"
            )
        case SwitchToDigits(confirmed=True):
            return Message(
                "the switch to the 64 digits was interrupted, so assume that the password still"
                " works. ",
                FINISH_SWITCH,
            )
        case SwitchToDigits():
            return "the 64 digits were shown; they lock the key once they are typed back"
        case NewKey(asking=True):
            return (
                "locking a new key with a password was interrupted; the next call asks the vault"
                " for the state and finishes it"
            )
        case NewKey():
            return Message(
                "a new key was made, but the old one is still valid: keep its password or digits. ",
                Remedy("finish-or-abandon", "Make a new key again to finish it, or give it up"),
            )
        case Disable():
            return Message(
                "turning backups off was interrupted; they go on until you turn them off again, or"
                " decide to keep them",
                Remedy("finish-disable"),
            )
