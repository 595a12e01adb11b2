"""Deletes a machine's keys and data, or those of its earlier nodes. Settings and backups stay."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from quorumvault_admin.errors import IncompleteError
from quorumvault_admin.site import backup_copy, installed, removal
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_admin.site.changes import refusal
from quorumvault_admin.site.host import NODE_HOME, RunningHost
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_engines.durable_file import remove_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_toml
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from quorumvault_admin.site.host import Host
    from quorumvault_admin.site.layout import Layout


def erase(host: Host, *, old: bool, approve: Callable[[str, Sequence[Path]], None]) -> bool:
    """Delete the machine's keys and data, or with `old` only those of its earlier nodes.

    Return whether there was anything to delete. `approve` is called first, with the owner's name
    and the paths.

    Raises:
        IncompleteError: something is left; the message says how to remove it.

    """
    if (record := installed.read(host)) is None:
        node = host.node_layout()
        places = [node.old] if old else [node.old, *node.seat, *_copies(node), *_other_data(node)]
        _fail_if_left(
            [
                f"{each} has files of an unknown node: check whose they are, and delete them"
                for each in places
                if any(file.name not in removal.PUBLIC_NAMES for file in removal.files_in([each]))
            ]
        )
        return False
    layout, whose = host.layout(record.identity.seat), str(record.identity)
    paths = [layout.old] if layout.old.is_symlink() else sorted(layout.old.glob("*"))
    if old:
        whose = f"the nodes that came before {whose}"
    else:
        paths += [*layout.seat, *_copies(layout)]
    if isinstance(host, RunningHost) and record.identity.seat != SERVICES:
        is_running, survey = Apply(host, Options(), lambda _: None).look(record)
        if is_running and not old:
            raise refusal(f"{record.identity} is running", "stop it first")
        if old and paths and not (survey and survey.own.is_ready):
            raise refusal(
                f"{record.identity} does not serve, so the old files may still be needed",
                "wait until it is ready",
            )
    paths = [each for each in paths if os.path.lexists(each)]
    if old and not paths:
        return False
    approve(whose, paths)
    record.save(host)  # An interrupted run needs it to find the rest.
    left = removal.remove(paths, in_use=layout.seat if old else ())
    for each in () if old else _other_data(layout):
        left.append(f"{each} has a node's data: stop that node, and delete the folder")
    _fail_if_left(left)
    if not old:
        remove_file(host.record)
    return True


def _copies(layout: Layout) -> list[Path]:
    """The copies of backups and keys that interrupted commands leave outside `layout.seat`."""
    found = [layout.home / backup_copy.NAME, layout.tls / "key.pem.new"]
    found += [copy for each in layout.seat for copy in each.parent.glob(f".{each.name}.*")]
    return [each for each in found if not any(map(each.is_relative_to, layout.seat))]


def _other_data(layout: Layout) -> list[Path]:
    """Return the data directories outside the seat's folders, which a node may still be using."""
    folders = {layout.home / "data"}
    with suppress(InputError):
        own = read_toml(layout.settings, "configuration").get("data_dir")
        if own and own != f"{NODE_HOME}/data":
            folders.add(layout.config / str(own))
    return [
        each
        for each in sorted(folders)
        if not any(map(each.is_relative_to, layout.seat)) and any(removal.files_in([each]))
    ]


def _fail_if_left(left: Sequence[str]) -> None:
    if left:
        raise IncompleteError(
            printable(f"not everything is erased. {'. '.join(left)}. Then repeat the command")
        )
