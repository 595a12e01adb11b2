"""The keys that the current one has replaced, as the profile keeps them.

Each is sealed under its successor, so the profile alone opens nothing. Such a sealed key is called
a *link*. Only links reachable from the current key are used, so a link can safely be saved before
its new key takes effect.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec import Struct

from quorumvault.backup.errors import Damaged, DeviceStateError
from quorumvault.backup.format.documents import FormerKey, open_document, seal_document
from quorumvault.backup.format.keys import Keys

if TYPE_CHECKING:
    from collections.abc import Sequence


class Link(Struct, frozen=True, forbid_unknown_fields=True):
    """A former key, encrypted with the key that replaced it.

    It is stored as `<folder of the newer key>/former/<key_id>`, unless the former key has leaked.
    """

    name: str
    sealed: bytes
    leaked: bool = False

    def is_under(self, folder: str) -> bool:
        """Whether this link is stored in `folder`, and so is encrypted with that folder's key."""
        return self.name.startswith(f"{folder}/")


@dataclass(frozen=True, slots=True)
class Former:
    """A key that has since been replaced, in decrypted form.

    `leaked` is set if this key has leaked, or if a later key that can decrypt it has.
    """

    name: str
    document: FormerKey
    keys: Keys
    successor: Keys
    leaked: bool


def make_link(key: bytes, successor: Keys, *, leaked: bool) -> Link:
    """Seal a key under the one that replaces it."""
    name = f"{successor.folder}/former/{Keys.of(key).key_id.hex()}"
    return Link(name, seal_document(successor, name, FormerKey(key)), leaked)


def follow(links: Sequence[Link], keys: Keys) -> list[Former]:
    """Decrypt the chain of keys that `keys` has replaced, and return them, the latest first.

    It raises DeviceStateError.
    """
    found: dict[Keys, Former] = {}
    waiting = [(keys, False)]
    for successor, exposed in waiting:  # the loop appends to this list
        for link in (each for each in links if each.is_under(successor.folder)):
            try:
                document = open_document(successor, link.name, link.sealed, FormerKey)
            except Damaged as error:
                raise DeviceStateError(
                    "a former key in profile.json is damaged; move that file away, then recover the"
                    " key with the password or the digits"
                ) from error
            former, leaked = Keys.of(document.key), exposed or link.leaked
            if former != keys and (former not in found or leaked > found[former].leaked):
                found[former] = Former(link.name, document, former, successor, leaked)
                waiting.append((former, leaked))
    return list(found.values())
