"""A node's whole life on Yubico's PKCS#11 library and on Kryoptic."""

from __future__ import annotations

import asyncio
import json
import shutil
from contextlib import closing

import pytest

from chaos.local.cluster import QUORUMVAULT, ClusterError, ProcessCluster, run
from quorumvault import Vault
from tests.support.hsm import other_modules
from tests.support.hsm.yubihsm_device import PIN, YubiHsm

pytestmark = [pytest.mark.system, pytest.mark.gate]

PASSWORD = "a password for a real library"


class Story:
    """Node 1 uses the library. Only three nodes run, so each login needs that one."""

    def __init__(self, cluster):
        self.cluster, self.node = cluster, cluster.nodes[1]
        self.token = [f"--pin-file={self.node.folder}/pin"]

    def use(self, **settings):
        """Give node 1 and its commands these settings of [hsm]."""
        old = f'module = "{other_modules.SOFTHSM}"\ntoken_label = "seat-1"\n'
        new = "".join(f"{name} = {json.dumps(str(value))}\n" for name, value in settings.items())
        text = self.node.config.read_text()
        assert old in text
        self.node.config.write_text(text.replace(old, new))
        self.token += [f"--{name.replace('_', '-')}={value}" for name, value in settings.items()]

    async def command(self, *arguments, accept=(0,)):
        argv = [*QUORUMVAULT, *map(str, arguments)]
        return await run(argv, self.node.environment, arguments[0], accept)

    async def provision(self, *options):
        for number, words in enumerate(self.cluster.words[1][:3]):
            (path := self.node.folder / f"{number}.words").write_text(words)
            options += (f"--words-file={path}",)
        package = self.cluster.root / "cluster/seats/seat-1.package"
        seat = [f"--cluster-file={self.node.cluster_file}", "--node=1", f"--package={package}"]
        await self.command("hsm", "provision", *seat, *self.token, *options)

    async def call(self, method):
        def call():
            with Vault.from_connection(self.cluster.connection_file, "a", state_file=None) as vault:
                return getattr(vault, method)(PASSWORD)

        return await asyncio.to_thread(call)

    async def doctor(self):
        """Other checks fail, because two nodes are down."""
        arguments = ["doctor", "--output=json", "--config", self.node.config]
        report = json.loads(await self.command(*arguments, accept=(0, 2, 4)))
        found = [each for each in report["findings"] if each["check"].startswith("HSM")]
        assert len(found) > 1, report
        assert [each for each in found if each["level"] == "fail"] == []


async def on_yubihsm(story, devices):
    """The second device has the same label."""
    settings = other_modules.yubihsm_token(*devices)
    story.node.environment["LD_LIBRARY_PATH"] = str(other_modules.yubico_libraries())
    (story.node.folder / "pin").write_text(PIN)
    story.use(
        module=settings.module,
        token_label=settings.token_label,
        token_serial=devices[0].serial,
        init_args=settings.init_args,
    )
    await story.provision()


async def on_kryoptic(story, _devices):
    configuration = other_modules.kryoptic_configuration(story.node.folder)
    story.node.environment["KRYOPTIC_CONF"] = str(configuration)
    story.use(module=other_modules.KRYOPTIC, token_label="kryoptic")
    await story.provision("--init-token", f"--so-pin-file={story.node.folder}/so-pin")


@pytest.fixture
def devices():
    with closing(YubiHsm()) as first, closing(YubiHsm(serial=7654321)) as second:
        yield first, second


@pytest.fixture
async def story(tmp_path):
    cluster = await ProcessCluster.create(tmp_path / "vault", wan="none")
    yield Story(cluster)
    await cluster.stop()


@pytest.mark.parametrize(
    ("set_up", "doctor_runs"),
    [(on_yubihsm, 50), (on_kryoptic, 3)],
)
async def test_a_node_lives_its_whole_life_on_the_library(devices, story, set_up, doctor_runs):
    cluster, node = story.cluster, story.node
    await set_up(story, devices)
    await cluster.start([1, 2, 3])
    await story.call("register")
    key = await story.call("recover")

    await cluster.kill(1)
    node.set_workers(2)
    await cluster.start([1])
    workers = node.pids
    for _ in range(doctor_runs):
        await story.doctor()
    assert (node.pids, len(workers)) == (workers, 2)
    assert await story.call("recover") == key

    await cluster.kill(1)
    old = shutil.copytree(node.data_dir, node.folder / "old")
    await cluster.start([1])
    assert await story.call("recover") == key

    await cluster.kill(1)
    current = node.data_dir.rename(node.folder / "current")
    old.rename(node.data_dir)
    with pytest.raises(ClusterError, match="older than the HSM's stamp"):
        await cluster.start([1])

    shutil.rmtree(node.data_dir)
    current.rename(node.data_dir)
    await story.command("hsm", "destroy", "--yes", *story.token)
    with pytest.raises(ClusterError, match="is not on token"):
        await cluster.start([1])
    assert devices[1].logins == 0
