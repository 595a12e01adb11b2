"""A vault of five real nodes, each with another PKCS#11 module or profile.

python tests/trials/mixed_vault_trial.py
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from chaos.local.cluster import ClusterError, ProcessCluster, ProcessNode, run
from quorumvault import Vault, WrongPassword
from tests.support.hsm.other_modules import SOFTHSM, VendorModule, nss_token

DEVICES = {1: "softhsm", 2: "nss", 3: "cloudhsm", 4: "nshield", 5: "luna"}
PASSWORD = "a trial with five modules"


def say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


async def hsm_command(node: ProcessNode, *arguments: object) -> None:
    token = ["--token-label", f"seat-{node.id}", "--pin-file", node.folder / "pin"]
    argv = [sys.executable, "-m", "quorumvault_cli", "hsm", *arguments, *token]
    await run(list(map(str, argv)), node.environment, f"hsm {arguments[0]}")


async def move_to_device(cluster: ProcessCluster, node: ProcessNode, module: Path) -> list[object]:
    """Provision the node again on its device; return the options that select the device."""
    init_args = DEVICES[node.id]
    await hsm_command(node, "destroy", "--module", SOFTHSM, "--yes")
    if init_args == "nss":
        nss = nss_token(node.folder / "nss", f"seat-{node.id}", (node.folder / "pin").read_text())
        module, init_args = nss.module, nss.init_args
    device = ["--module", module, "--init-args", init_args]
    package = cluster.root / "cluster" / "seats" / f"seat-{node.id}.package"
    options = ["--cluster-file", node.cluster_file, "--node", node.id, "--package", package]
    for number, words in enumerate(cluster.words[node.id][:3]):
        (node.folder / f"{number}.words").write_text(words)
        options += ["--words-file", node.folder / f"{number}.words"]
    await hsm_command(node, "provision", *device, *options)
    lines = f'"{module}"\ninit_args = {json.dumps(init_args)}'
    node.config.write_text(node.config.read_text().replace(f'"{SOFTHSM}"', lines))
    return device


async def refusal(cluster: ProcessCluster, node: ProcessNode, code: int, words: str) -> None:
    with pytest.raises(ClusterError, match=words):
        await cluster.start([node.id])
    assert node.process.returncode == code
    say(f"{DEVICES[node.id]}: exit code {code}, {node.log.read_text().splitlines()[-1]}")


async def change_pin(cluster: ProcessCluster, node: ProcessNode, device: list[object]) -> None:
    new = node.folder / "pin.new"
    new.write_text("a-new-pin")
    await hsm_command(node, "change-pin", *device, "--new-pin-file", new)
    await cluster.kill(node.id)
    await refusal(cluster, node, 2, "refused the PIN")
    assert (node.data_dir / "pin-refused").exists()
    new.replace(node.folder / "pin")
    await cluster.start([node.id])
    say(f"{DEVICES[node.id]}: runs with its new PIN")


async def trial(cluster: ProcessCluster, vendor: Path) -> None:
    def call(method: str, password: str = PASSWORD) -> object:
        with Vault.from_connection(cluster.connection_file, "trial", state_file=None) as vault:
            return getattr(vault, method)(password)

    nodes = cluster.nodes
    devices = {1: ["--module", SOFTHSM]}
    for number in (2, 3, 4, 5):
        devices[number] = await move_to_device(cluster, nodes[number], vendor)
    await cluster.start()
    await asyncio.to_thread(call, "register")
    key = await asyncio.to_thread(call, "recover")
    await cluster.kill(*nodes)
    for node in nodes.values():
        shutil.copytree(node.data_dir, node.folder / "old")
    await cluster.start()
    with pytest.raises(WrongPassword):
        await asyncio.to_thread(call, "recover", "a wrong password")
    say("registered, recovered, killed and restarted")
    await cluster.kill(*nodes)
    for node in nodes.values():
        node.data_dir.rename(node.folder / "right")
        (node.folder / "old").rename(node.data_dir)
        await refusal(cluster, node, 8, "older than the HSM's stamp")
        shutil.rmtree(node.data_dir)
        (node.folder / "right").rename(node.data_dir)
    await cluster.start()
    for number in (1, 2):
        await change_pin(cluster, nodes[number], devices[number])
    for stopped in ((1, 2), (4, 5)):  # each device has to give a share
        await cluster.kill(*stopped)
        await cluster.until_ready(nodes.keys() - set(stopped))
        assert await asyncio.to_thread(call, "recover") == key
        say(f"recovered without nodes {stopped}")
        await cluster.start(stopped)


async def main(root: Path) -> None:
    cluster = await ProcessCluster.create(root / "vault", wan="none")
    try:
        await trial(cluster, VendorModule(root).path)
    finally:
        await cluster.stop()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(main(Path(folder)))
