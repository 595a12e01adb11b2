"""Messages whose advice is also available as data, so that an application can reword it.

The library does not know which buttons or commands an application has. Where a message advises a
step that the application offers, that part of the message is a `Remedy` with a code and fields
(docs/apps/file-backups.md).

An application never gets a `Message`, because serializers refuse subclasses of `str`. Errors and
results show its text as a plain `str`, and keep the `Message` in a private attribute.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields
from typing import Self, TypeVar

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Remedy:
    """A step that the user can take.

    Attributes:
        code: names the step, and is stable.
        text: the default wording of the step in the message; empty if the rest of the message says
            enough.
        fields: what the application needs to offer the step.

    Codes:
        exclude (patterns): Call `create(exclude=patterns)`.
        fix-pattern: Correct a pattern that matched nothing.
        drop (path): Call `create(drop=[path])`.
        new-source (path): Call `create([path], drop=[path])`, which replaces the earlier source of
            that name.
        snapshot-database (path): Back up a snapshot of this SQLite database.
        create-backup: Call `create`.
        new-disk: Call `create(new_disk=True)`.
        free-storage: Call `forget_backups` or `forget`, then `free_space`.
        forget-device (device): Call `forget(device)`, if that device's missing backups are gone for
            good.
        list-backups: Call `list`.
        list-files: Call `files`.
        select-backup (generation, device): Repeat the call with these arguments. `device` is None
            if there is only one device.
        restore-from-older: Call `restore(from_older=True)`.
        restore-deleted (generation, path, target, device): Call `restore(target,
            generation=generation, device=device, only=[path], missing=True)`. `target` is None if
            the user must choose a folder. `device` is None if the number is enough.
        restore-path (path): Call `restore(only=[path])`.
        restore-part: Call `restore(only=…)`.
        restore-missing, skip-existing, skip-database: Call `restore(missing=True)`.
        check-mount: Restore to a disk that supports random-access writes.
        recover-new-key: Call `recover_with_password` or `recover_with_digits`.
        link-keys: Ask the user, then call `recover_with_password(link_keys=True)`.
        test-password: Call `recover_with_password`.
        finish-or-abandon: Repeat `new_key`, or call `abandon`.
        finish-or-recover: Repeat `new_key` to finish the key change, or recover the key with the
            newest password or digits.
        finish-switch: Repeat `switch_to_digits` and `confirm_digits`, or call `abandon`.
        finish-disable: Repeat `disable`, or call `abandon`.
        replace-leaked-key: Call `new_key(leaked=True)`.
        replace-vault-key: Call `change_password(replace=True)`.
        replace-with-new-key (leaked): Ask the user, then call `new_key(leaked=leaked,
            replace=True)`.
        make-new-digits: Call `make_digits(leaked=True)`, then `new_key(leaked=True)`.
        new-account: Ask the user, then call `change_password(new_account=True)`.
        new-profile: Ask the user, then turn backups on with another `Backup` and a new profile.
        reach-vault: Get a new token or repair the connection, then call `create`.
        switch-to-digits: Call `switch_to_digits` and `confirm_digits`. The digits count even if the
            vault cannot be reached.
        show-digits: Call `show_digits`.
        keep-copies: Call `disable(delete_copies=False)`.
        lock-key-again: Call `change_password`, or `switch_to_digits` and `confirm_digits`.
        give-up-key: Ask the user, then call `disable(give_up_key=True)`.
        delete-record: Call `Vault.delete(final=True)`.
        give-credentials: Set the storage option `credentials`.
        allow-plain-http: Set the storage option `plain_http`.

    """

    code: str
    text: str = ""
    fields: dict[str, object] = field(default_factory=dict)


class Message(str):
    """A string that remembers the texts and remedies from which it was joined.

    Formatting it into another string loses the remedies. To keep them, pass the message, or the
    error that carries the message, as a part of a new `Message`.
    """

    __slots__ = ("parts",)
    parts: tuple[str | Remedy, ...]

    def __new__(cls, *given: str | Remedy | BaseException) -> Self:
        """Join the parts, without a separator."""
        parts: list[str | Remedy] = []
        for each in given:
            part: object = each
            if isinstance(each, BaseException) and each.args:
                part = message_of(each, each.args[0])
            if isinstance(part, Message):
                parts += part.parts
            else:
                parts.append(each if isinstance(each, Remedy) else str(each))
        text = "".join(part.text if isinstance(part, Remedy) else part for part in parts)
        message = super().__new__(cls, text)
        message.parts = tuple(parts)
        return message

    def __reduce__(self) -> tuple[object, ...]:
        return Message, self.parts


class Advising:
    """Base class of the frozen dataclasses that may be given a `Message` as one of their fields."""

    __slots__ = ("_message",)

    def __post_init__(self) -> None:
        for name, value in field_values(self).items():
            if isinstance(value, Message):
                object.__setattr__(self, "_message", value)
                object.__setattr__(self, name, str(value))

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), tuple(field_values(self).values())

    @property
    def remedies(self) -> tuple[Remedy, ...]:
        """The steps that the message advises, each with a code and fields."""
        return remedies_of(getattr(self, "_message", ""))


def message_of(owner: object, value: T) -> T | Message:
    """Return the `Message` that `owner` keeps for the plain text `value`, or else `value`."""
    message = getattr(owner, "_message", None)
    return message if isinstance(message, Message) and message == value else value


def field_values(result: object) -> dict[str, object]:
    """The fields of a dataclass by name, with the `Message` in place of its plain text."""
    names = (each.name for each in fields(result))  # type: ignore[arg-type]
    return {name: message_of(result, getattr(result, name)) for name in names}


def remedies_of(message: str | BaseException) -> tuple[Remedy, ...]:
    """The steps that a message or an error advises."""
    return tuple(part for part in Message(message).parts if isinstance(part, Remedy))
