"""Messages that carry their next step as data, so that each application can word it itself.

The library does not know which buttons or commands an application has. Where a message advises a
step that the application offers, that part of the message is a `Remedy` with a code and fields
(docs/backup-sdk.md).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Self


@dataclass(frozen=True, slots=True)
class Remedy:
    """A step that the user can take.

    Attributes:
        code: names the step, and is stable.
        text: the words that it adds to the message; empty if the rest of the message says enough.
        fields: what the application needs to offer the step.

    """

    code: str
    text: str = ""
    fields: dict[str, object] = field(default_factory=dict)


class Message(str):
    """A string that remembers the texts and remedies from which it was joined.

    Formatting it into another string loses the remedies. To keep them, pass the message, or the
    error that has it, as a part of a new `Message`.
    """

    __slots__ = ("parts",)
    parts: tuple[str | Remedy, ...]

    def __new__(cls, *given: str | Remedy | BaseException) -> Self:
        """Join the parts, without a separator."""
        parts: list[str | Remedy] = []
        for each in given:
            part = each.args[0] if isinstance(each, BaseException) and each.args else each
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


def remedies_of(message: str | BaseException) -> tuple[Remedy, ...]:
    """The steps that a message or an error advises."""
    return tuple(part for part in Message(message).parts if isinstance(part, Remedy))
