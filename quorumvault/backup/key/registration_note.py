"""The note `registration`, which tells other devices that a new password still opens their backups.

The vault shows only that its registration has changed. Without using a guess, a device cannot tell
whether the new registration holds its own key or an unrelated one. So the device that registers a
key writes the registration's id to the storage. A registration always holds the same key, so an old
note is never wrong. If it no longer names the vault's registration, it is ignored like a missing or
damaged note.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault.backup.catalog import list_folders
from quorumvault.backup.errors import BackupError
from quorumvault.backup.format.documents import Registration
from quorumvault.backup.key.changes import folder_of
from quorumvault.backup.key.replaced_keys import store_links
from quorumvault.backup.stored import read_document, write_document

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.key.former_keys import Former
    from quorumvault.storage.client import Storage


def store_note(storage: Storage, keys: Keys, former: Sequence[Former], registration: bytes) -> None:
    """Store a note that `registration` holds `keys`, in that key's and its former keys' folders.

    A key without a folder gets no note. The disk may be unplugged, and creating a folder in its
    mount point would let the next backup go there.
    """
    stored = {folder.key_id for folder in list_folders(storage)}
    opened = [each.keys for each in former if not each.leaked and each.keys.key_id.hex() in stored]
    if opened:  # their notes promise that `keys` opens them in this storage
        store_links(storage, former)
    if opened or keys.key_id.hex() in stored:
        for each in (keys, *opened):
            write_document(storage, each, _name(each), Registration(registration, keys.key_id))


def locked_key_id(storage: Storage, keys: Keys, registration: bytes) -> bytes | None:
    """Read from the storage's note which key `registration` holds, and return that key's id.

    Returns None unless an intact note names this registration.

    A newer key counts only while the storage has the former keys encrypted under it.
    """
    try:
        note = read_document(storage, keys, _name(keys), Registration)
    except BackupError:
        return None
    if note.registration != registration:
        return None
    links = f"{folder_of(note.key_id.hex())}/former/"
    return note.key_id if note.key_id == keys.key_id or any(storage.list(links)) else None


def _name(keys: Keys) -> str:
    return f"{keys.folder}/registration"
