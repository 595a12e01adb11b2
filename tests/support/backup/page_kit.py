"""Entries and documents that use every field of format 2. The test vectors are made from them."""

from quorumvault.backup.format.documents import (
    FormerKey,
    KeptPath,
    Manifest,
    Moved,
    Registration,
    RemovalList,
    Seen,
)
from quorumvault.backup.format.entries import Chunk, File, Folder, Symlink, Totals

NEW = Chunk(id=b"\x11" * 32, copy=b"\xc0" * 8, length=1_000)
OLD = Chunk(id=b"\x22" * 32, copy=b"", length=4_194_300)
FOLDER = Folder(path=(b"photos",), mtime_ns=-1, mode=0o2755, owner=None, attributes=(), disk=9)
FILE = File(
    path=(b"photos", b"not-utf8-\xff"),
    mtime_ns=1_800_000_000_123_456_789,
    mode=0o640,
    owner=(1_000, 100),
    attributes=((b"user.note", b"\0\1"),),
    size=2**32 + 548,
    ctime_ns=5,
    inode=6,
    link=7,
    ends_pack=True,
    parts=((None, 0, 2**32), *((OLD, offset, 1) for offset in range(48)), (NEW, 400, 500)),
)
SYMLINK = Symlink(path=(b"z",), mtime_ns=0, mode=0o777, owner=(0, 0), attributes=(), target=b"../x")
ENTRIES = [FOLDER, FILE, SYMLINK]
MANIFEST = Manifest(
    generation=4,
    backup_id=b"\xb0" * 16,
    created_s=1_800_000_000,
    tool="vectors 2",
    series=b"\x51" * 16,
    device="Zoë's phone",
    registration=b"\xe0" * 32,
    continues=b"\xb1" * 16,
    finished=True,
    totals=Totals(files=2, folders=1, bytes=FILE.size),
    sources=(b"/data/photos", b"/data/z"),
    kept=(KeptPath(path=(b"z",), generation=2, created_s=1_700_000_000),),
    seen=(Seen(series=b"\x52" * 16, device="laptop", generation=3),),
    pages=(Chunk(b"\x33" * 32, b"\xc1" * 8, 65_532),),
    reserved=(NEW,),
)
DOCUMENTS = {
    "manifest": MANIFEST,
    "removal list": RemovalList(chunks=((NEW.id, NEW.copy), (OLD.id, OLD.copy))),
    "former key": FormerKey(key=b"\xf0" * 32),
    "moved": Moved(key_id=b"\xd0" * 16, leaked=True),
    "registration": Registration(registration=b"\xa0" * 32, key_id=b"\xd0" * 16),
}
