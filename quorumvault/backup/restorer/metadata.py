"""Gives restored entries their owner, extended attributes, mode and time.

The order matters: a change of owner clears setuid and capabilities, `user.` attributes need write
permission, and an ACL changes the mode (chown(2), xattr(7), acl(5)). What the system refuses is
recorded in `Differences`; OSError is raised only if the content may not have reached the disk.
"""

from __future__ import annotations

import errno
import os
import stat
import sys
from typing import TYPE_CHECKING, Final, ParamSpec

from quorumvault.backup.format.entries import Folder
from quorumvault.backup.restorer.notices import Difference
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup.format.entries import File, Symlink
    from quorumvault.backup.restorer.notices import Differences

_ACCESS_ACL: Final = b"system.posix_acl_access"
_DEFAULT_ACL: Final = b"system.posix_acl_default"
_ACLS: Final = frozenset([_ACCESS_ACL, b"system.nfs4_acl"])
# In a POSIX ACL, the owner's permissions follow a 4-byte version and a 2-byte tag.
_ACL_OWNER_OFFSET: Final = 6
_SET_IDS: Final = stat.S_ISUID | stat.S_ISGID
# Every file system can store times from 1980 to 2038.
_COMMON_TIMES_NS: Final = range(315_700_000 * 10**9, 2**31 * 10**9)
_COARSEST_TICK_NS: Final = 2 * 10**9  # FAT stores times in steps of 2 s
_WRITE_FAILURES: Final = frozenset([errno.EIO, errno.EDQUOT, errno.ESTALE])

_Arguments = ParamSpec("_Arguments")


class Metadata:
    """Sets the owner, attributes, mode and time of restored entries; it is thread-safe.

    Args:
        new_owner: the user and group that the entries have so far; None if unknown.
        differences: receives what could not be set.
    """

    def __init__(self, new_owner: tuple[int, int] | None, differences: Differences) -> None:
        self._new_owner = new_owner
        self._differences = differences
        self._kept_modes: set[int] = set()  # some disks ignore a mode without an error

    def apply(self, descriptor: int, entry: File | Folder) -> None:
        """Set all metadata; a folder stays accessible to its owner, so that it can be moved."""
        mode = entry.mode | 0o700 if isinstance(entry, Folder) else entry.mode
        if mode & _SET_IDS or entry.owner not in {None, self._new_owner}:
            unsafe = mode & self._set_owner(descriptor, entry)
            if unsafe:
                mode &= ~unsafe
                self._differences.add(Difference.SETUID_NOT_RESTORED, entry.path)
        if entry.attributes and not self._set_attributes(descriptor, entry):
            # The group bits are the ACL's mask, and the ACL may have shut out any other user.
            mode &= ~0o077
        self._set_mode(descriptor, entry, mode)
        mtime_ns = entry.mtime_ns
        if not _succeeds(os.utime, descriptor, ns=(mtime_ns, mtime_ns)) or (
            mtime_ns not in _COMMON_TIMES_NS
            and abs(os.fstat(descriptor).st_mtime_ns - mtime_ns) > _COARSEST_TICK_NS
        ):
            self._differences.add(Difference.TIME_NOT_RESTORED, entry.path)

    def apply_to_symlink(self, folder: int, link: Symlink) -> None:
        """Set owner and time of the link itself."""
        name, times = link.path[-1], (link.mtime_ns, link.mtime_ns)
        if (
            link.owner is not None
            and link.owner != self._new_owner
            and not _succeeds(os.chown, name, *link.owner, dir_fd=folder, follow_symlinks=False)
        ):
            self._differences.add(Difference.OWNER_NOT_RESTORED, link.path)
        # setxattr has no `dir_fd` argument, so a symlink's attributes cannot be set safely.
        if link.attributes:
            self._differences.add(Difference.ATTRIBUTES_NOT_RESTORED, link.path)
        if not _succeeds(os.utime, name, ns=times, dir_fd=folder, follow_symlinks=False):
            self._differences.add(Difference.TIME_NOT_RESTORED, link.path)

    def _set_owner(self, descriptor: int, entry: File | Folder) -> int:
        """Set the owner; returns the setuid and setgid bits that are unsafe if that failed."""
        if entry.owner is None:
            return _SET_IDS
        user, group = entry.owner
        if not _succeeds(os.fchown, descriptor, user, group):
            _succeeds(os.fchown, descriptor, -1, group)  # a member of the group can still set it
        status = os.fstat(descriptor)
        unsafe = stat.S_ISUID * (status.st_uid != user) | stat.S_ISGID * (status.st_gid != group)
        if unsafe:
            self._differences.add(Difference.OWNER_NOT_RESTORED, entry.path)
        return unsafe

    def _set_attributes(self, descriptor: int, entry: File | Folder) -> bool:
        """Set the extended attributes; return False if an ACL could not be set."""
        refused = set()
        for name, stored in sorted(entry.attributes, key=lambda each: each[0] in _ACLS):
            value = stored
            if name == _ACCESS_ACL and isinstance(entry, Folder):
                value = stored[:_ACL_OWNER_OFFSET] + b"\7" + stored[_ACL_OWNER_OFFSET + 1 :]
            if sys.platform != "linux" or not _succeeds(os.setxattr, descriptor, name, value):
                refused.add(name)
        if refused - _ACLS:
            self._differences.add(Difference.ATTRIBUTES_NOT_RESTORED, entry.path)
        if refused & _ACLS:
            self._differences.add(Difference.ACL_NOT_RESTORED, entry.path)
        return not refused & _ACLS

    def _set_mode(self, descriptor: int, entry: File | Folder, mode: int) -> None:
        if _succeeds(os.fchmod, descriptor, mode) and mode in self._kept_modes:
            return
        if stat.S_IMODE(os.fstat(descriptor).st_mode) != mode:
            self._differences.add(Difference.MODE_NOT_RESTORED, entry.path)
        elif not mode & _SET_IDS:
            self._kept_modes.add(mode)


def remove_acls(descriptor: int) -> None:
    """Remove the ACLs of a file or folder, so that nothing inherits them."""
    if sys.platform == "linux":
        for name in (_DEFAULT_ACL, _ACCESS_ACL):
            _succeeds(os.removexattr, descriptor, name)


def _succeeds(
    call: Callable[_Arguments, None], *arguments: _Arguments.args, **options: _Arguments.kwargs
) -> bool:
    """Make the call; return False if it is refused."""
    try:
        call(*arguments, **options)
    except OverflowError:
        return False
    except OSError as error:
        # A network share may report a failed write here, but `rclone mount` answers EIO for
        # whatever it does not support. A sync tells which it is.
        if error.errno in _WRITE_FAILURES and isinstance(descriptor := arguments[0], int):
            durable_file.fsync(descriptor)
        return False
    return True
