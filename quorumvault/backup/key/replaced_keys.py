"""Records in the storage that a new key has replaced an old one.

The new key's folder gets a link in `former/`, which is the old key encrypted with the new one. The
old key's folder gets a note called `moved`, which tells other devices about the change.

Every backup writes these files if they are missing. That also updates a second disk, and completes
the work of a run that was killed or saw an outdated listing.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

from quorumvault.backup.catalog import list_folders
from quorumvault.backup.errors import Damaged, FutureVersion, NotThere
from quorumvault.backup.format.documents import FormerKey, Moved
from quorumvault.backup.format.manifest_v1 import GATE, gate_name
from quorumvault.backup.key.former_keys import follow, make_link
from quorumvault.backup.stored import read_document, read_rare_document, spare_name, write_document
from quorumvault.storage.client import Erased
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.key.former_keys import Former, Link
    from quorumvault.storage.client import Storage

TAKE_NEW_KEY: Final = Message(
    Remedy("recover-new-key", "Recover the key"), " with the new password or digits"
)
IF_STOLEN: Final = Message(
    "If a stranger has made that key",
    Remedy("replace-leaked-key", ", make another new key and report the leak"),
)
START_AGAIN: Final = Message(
    "keep this profile for the old backups, and ",
    Remedy("new-profile", "turn backups on in a new one"),
)
"""The advice of last resort for the user, which needs neither the vault nor a key."""
REPLACED: Final = Message(
    "another device has made a new key already. ",
    TAKE_NEW_KEY,
    "; that device can show the digits. ",
    IF_STOLEN,
    ". If the new key is lost for good, ",
    START_AGAIN,
)


def read_moved(storage: Storage, keys: Keys) -> Moved | None:
    """Read the note that says that `keys` was replaced; None if it is missing or damaged."""
    try:
        return read_rare_document(storage, keys, _moved_name(keys), Moved)
    except (NotThere, Damaged):
        return None


def read_links(storage: Storage, keys: Keys, known: Sequence[Link]) -> tuple[Link, ...]:
    """Return the `known` links, plus the stored links of `keys` and of all its former keys.

    A link is a former key, encrypted with the key that replaced it.

    Raises:
        ObjectRefused: a link under a leaked key is refused. It would be erased with that key's
            folder, and the backups that it opens would stay.
    """
    links = {link.name: link for link in known}
    waiting = [keys]
    leaked: set[Keys] = set()
    for each in waiting:  # the loop appends to this list
        for stored in storage.list(f"{each.folder}/former/"):
            if stored.name not in links:
                refused = () if each in leaked else (ObjectRefused,)
                with contextlib.suppress(NotThere, Damaged, *refused):  # `Catalog` reports it
                    key = read_document(storage, each, stored.name, FormerKey).key
                    link = make_link(key, each, leaked=False)
                    links.setdefault(link.name, link)
        former = follow([*links.values()], keys)
        waiting.extend([one.keys for one in former if one.keys not in waiting])
        leaked.update(one.keys for one in former if one.leaked)
    return tuple(links.values())


def in_storage(storage: Storage, former: Sequence[Former]) -> list[Former]:
    """The former keys that have a folder in this storage."""
    key_ids = {folder.key_id for folder in list_folders(storage)} if former else set()
    return [each for each in former if each.keys.key_id.hex() in key_ids]


def store_links(storage: Storage, former: Sequence[Former]) -> None:
    """Store each former key encrypted with its successor, so that older backups stay readable.

    A leaked key is not stored, because the backups under it are going to be erased.
    """
    for each in former:
        if not each.leaked:
            write_document(storage, each.successor, each.name, each.document, repair=True)


def retire(storage: Storage, former: Sequence[Former]) -> Erased:
    """Store a `moved` note under each former key, and erase the backups under leaked keys.

    Call this only when a password or digits protect the current key, and that key has a complete
    backup in this storage. Otherwise the user could be left without a backup that they can restore.
    """
    folders = {folder.name for folder in list_folders(storage)} if former else set()
    untold: list[ObjectRefused] = []
    for each in former:
        try:
            _store_note(storage, each)
        except ObjectRefused as error:  # the next backup tries again
            untold += [error] if each.leaked else []
        if each.keys.folder_v1 in folders and storage.size(gate_name(each.keys)) != len(GATE):
            storage.put(gate_name(each.keys), GATE)  # format 1 clients do not read the note
            storage.sync()
    results: list[Erased] = []
    for each in (each for each in former if each.leaked):
        keep = {_moved_name(each.keys), spare_name(_moved_name(each.keys)), gate_name(each.keys)}
        for folder in (each.keys.folder, each.keys.folder_v1):
            # Erase manifests first, so that a partly erased backup never looks complete.
            results += [
                storage.erase(f"{folder}/{part}", keep=keep)
                for part in ("spares/", "manifests/", "")
            ]
            storage.remove_partial(folder)
        # Delete the link to the leaked key, in case it was stored before the leak was reported.
        storage.delete([spare_name(each.name), each.name])
    if untold:  # other devices may go on backing up under the leaked key
        raise untold[0]
    held = next((each.held for each in reversed(results) if each.held), "")
    return Erased(sum(each.objects for each in results), held)


def _store_note(storage: Storage, former: Former) -> None:
    try:
        moved = read_moved(storage, former.keys)
    except FutureVersion:
        if not former.leaked:
            raise
        moved = None  # an unreadable note must not prevent erasing a leaked key's backups
    if moved is None or former.leaked > moved.leaked:
        moved = Moved(former.successor.key_id, former.leaked)
    write_document(storage, former.keys, _moved_name(former.keys), moved, repair=True)


def _moved_name(keys: Keys) -> str:
    return f"{keys.folder}/moved"
