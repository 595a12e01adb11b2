"""Opens the folder of an earlier process cluster, which may have been killed, moved or copied.

Addresses, authority and tenant key stay, because clients have them. So do changes that the user
made in a node.toml.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import tomlkit
from tomlkit.exceptions import TOMLKitError

from chaos.local.cluster import (
    POLL_S,
    PORT_BLOCK,
    ClusterError,
    PortBlock,
    ProcessCluster,
    ProcessNode,
)
from chaos.local.stray import StrayProcess
from chaos.local.wan import DATA_CENTERS
from cluster.membership.cluster_file import split_address
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import read_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.membership.cluster_file import ClusterFile

END_S: Final = 10.0
"""How long a killed node may keep its ports."""
_PEERS: Final = re.compile(r"^\[peers\](?: # (\w+))?\n(?:\d+ = .*\n)*", re.MULTILINE)


class FolderConflictError(ClusterError):
    """The cluster is running, another program has one of its ports, or its nodes are gone."""


async def reopen(
    root: Path, file: ClusterFile, *, wan: str | None, witness: bool, say: Callable[[str], None]
) -> ProcessCluster:
    """Prepare the existing cluster that `file` describes, so that it can be started.

    If `wan` is None, the cluster keeps the simulated network delays of its last run.

    Raises:
        FolderConflictError, InputError: no file was changed.
    """
    members = [ProcessNode(entry, root / f"node-{entry.id}") for entry in file.nodes]
    nodes = [node for node in members if node.config.exists()]
    if len(nodes) < file.threshold:
        raise FolderConflictError(
            f"{root} has the folders of only {len(nodes)} nodes, and the vault needs "
            f"{file.threshold}: put the others back, or use a new folder"
        )
    configs = {node.id: _moved_config(node) for node in nodes}
    cluster = ProcessCluster(root, file.name, wan or _profile(nodes[0], configs[nodes[0].id]))
    cluster.cluster_file, cluster.cluster_id = file, str(file.cluster_id)
    cluster.nodes = {node.id: node for node in nodes}
    cluster.ports = await _take_ports(root, nodes, say)
    try:
        for node in nodes:
            node.use_token_dir()
        await cluster.start_wan(file.nodes)
        for node in members:
            if node.id in configs:
                _write_config(cluster, node, configs[node.id], witness=witness)
            else:
                say(f"node {node.id} has no {node.config}: start it yourself")
    except BaseException:
        await cluster.stop()
        raise
    return cluster


def _moved_config(node: ProcessNode) -> str:
    """Return the node's TOML text, with its paths changed to the cluster's present folder.

    Otherwise a copied cluster would use the files of the original.
    """
    text = read_text(node.config, "configuration")
    try:
        settings = tomlkit.parse(text)
        data_dir = Path(settings.unwrap()["data_dir"])
    except (TOMLKitError, KeyError, TypeError) as error:
        raise InputError(f"configuration {node.config} is invalid ({error}); correct it") from error
    if data_dir.parts[-2:] == node.data_dir.parts[-2:]:  # otherwise it is the user's own choice
        _move_paths(settings, f"{data_dir.parents[1]}/", f"{node.data_dir.parents[1]}/")
    return settings.as_string()


def _move_paths(values: Any, old: str, new: str) -> None:
    for key, value in list(values.items() if isinstance(values, dict) else enumerate(values)):
        if isinstance(value, dict | list):
            _move_paths(value, old, new)
        elif isinstance(value, str) and value.startswith(old):
            values[key] = new + value.removeprefix(old)


def _profile(node: ProcessNode, config: str) -> str:
    """Return the WAN profile that the cluster's last run used.

    If the node's configuration does not name it, it follows from the names of the data centers,
    which the first run took from its profile.
    """
    peers = _PEERS.search(config)
    if peers is None:
        return "none"
    if peers[1] in DATA_CENTERS:
        return peers[1]
    named = (
        name for name, dcs in DATA_CENTERS.items() if dcs[node.entry.seat - 1] == node.entry.dc
    )
    return next(named, "none")


def _write_config(cluster: ProcessCluster, node: ProcessNode, text: str, *, witness: bool) -> None:
    # Deleting the table with tomlkit would also delete the user's comments after it.
    settings = tomlkit.parse(_PEERS.sub("", text))
    if witness:
        settings.setdefault("witness", {"file": str(node.witness)})
    settings.update(cluster.peers_section(node))
    for tenant in settings.get("tenants", ()):
        if isinstance(tenant, dict) and tenant.get("iss") == "demo" and "allow_undo" not in tenant:
            tenant.update(cluster.rights)
    replace_file(node.config, settings.as_string().encode(), 0o644)


async def _take_ports(
    root: Path, nodes: list[ProcessNode], say: Callable[[str], None]
) -> PortBlock:
    """Reserve the cluster's block of ports, and kill nodes that an earlier run left behind.

    A running cluster holds the first port of its block. If that port is free, any node that still
    runs is such an orphan.
    """
    base = split_address(nodes[0].entry.client)[1] // PORT_BLOCK * PORT_BLOCK
    guard = _listen(root, base)
    try:
        for node in nodes:
            killed = _kill_orphan(node)
            if killed:
                say(f"ending node {node.id}, which an earlier run left behind")
            await _until_free(root, node, END_S if killed else 0)
    except BaseException:
        guard.close()
        raise
    return PortBlock(base, guard)


def _kill_orphan(node: ProcessNode) -> bool:
    """Kill the process that still runs this node, and return whether there was one."""
    orphan = StrayProcess.find(node.arguments)
    if orphan is None:
        return False
    with contextlib.suppress(ProcessLookupError):
        orphan.kill()
    return True


async def _until_free(root: Path, node: ProcessNode, wait_s: float) -> None:
    loop, entry = asyncio.get_running_loop(), node.entry
    deadline = loop.time() + wait_s
    while True:
        try:
            for address in (entry.client, entry.peer, entry.admin, entry.ops):
                _listen(root, split_address(address)[1]).close()
        except FolderConflictError:
            if loop.time() >= deadline:
                raise
            await asyncio.sleep(POLL_S)
        else:
            return


def _listen(root: Path, port: int) -> socket.socket:
    try:
        return socket.create_server(("127.0.0.1", port))
    except OSError as error:
        raise FolderConflictError(
            f"port {port} of the vault in {root} is in use: stop the demo or other program that "
            f"has it ('ss -ltnp sport = {port}' names it)"
        ) from error
