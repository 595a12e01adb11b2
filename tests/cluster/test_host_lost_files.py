"""An offered file that is missing or damaged is built again, but never on a receiver's word."""

import errno

import pytest

from chaos.sim import Account, World
from chaos.sim.disk import SimFiles
from cluster.raft.messages import SnapshotProgress
from cluster.snapshots import file_transfers
from tests.support.cluster.replace_kit import busy, finish, join

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("short_logs")]

LOSSES = {
    "deleted": None,
    "emptied": lambda _data: b"",
    "cut short": lambda data: data[:-1],
    "longer": lambda data: data + b"\0",
    "a flipped bit": lambda data: data[:-1] + bytes([data[-1] ^ 1]),
}


class Snapshot:
    """A leader offers a snapshot to a node that cannot fetch it yet."""

    def __init__(self):
        self.world = world = World(shards=1).start()
        Account("user", shards=1).enrol(world, 1)
        self.sender = world.nodes[world.leader()]
        self.receiver = next(node for node in world.alive if node is not self.sender)
        self.receiver.crash()
        busy(world, self.sender.id, 60)
        world.run(3)
        world.refuse_file = lambda *_: True
        self.receiver.start()
        world.until(lambda: self.sender.files)
        world.run(1)
        (self.name,) = self.sender.files

    def complain(self, node):
        report = SnapshotProgress(0, self.name, "failed")
        self.sender.host._parts.sender.on_progress(node, report, self.world.now)

    def finish(self):
        self.world.refuse_file = None
        counters = self.receiver.host._core.counters
        self.world.until(lambda: counters.snapshots_installed, seconds=10)


class Ledger:
    """A new node needs the ledger of each remaining seat, and cannot fetch one of them yet."""

    def __init__(self):
        self.world = world = World(shards=1, grace_s=600).start()
        Account("user", shards=1).enrol(world, 1)
        self.sender = world.nodes[1]
        world.refuse_file = lambda node, name: node in (1, 5) and name.startswith("out-ledger")
        new = join(world, 4)
        self.receiver = world.nodes[new]
        world.until(self._files, seconds=30)
        world.run(1)
        (self.name,) = self._files()

    def _files(self):
        return [name for name in self.sender.files if name.startswith("out-ledger")]

    def complain(self, node):
        host = self.sender.host
        host._parts.ledger_sender.on_request(host._core.peers[node], 0, self.world.now)

    def finish(self):
        self.world.refuse_file = lambda node, _name: node == 5
        finish(self.world, seconds=20)


either_file = pytest.mark.parametrize("offered", [Snapshot, Ledger])


def blames_disk(node):
    return any("check the disk" in alarm for alarm in node.host.status().alarms)


@pytest.fixture
def hashed(monkeypatch):
    names, is_intact = [], file_transfers.is_intact

    def counted(files, name, **expected):
        names.append(name)
        return is_intact(files, name, **expected)

    monkeypatch.setattr(file_transfers, "is_intact", counted)
    return names


@either_file
@pytest.mark.parametrize("loss", LOSSES)
def test_a_lost_file_is_built_again(offered, loss):
    offer = offered()
    data = offer.sender.files.pop(offer.name)
    if spoil := LOSSES[loss]:
        offer.sender.files[offer.name] = spoil(data)
    offer.finish()
    assert offer.name not in offer.sender.files
    assert blames_disk(offer.sender) == (loss != "deleted")


@either_file
@pytest.mark.parametrize(
    ("code", "is_lost"), [(errno.EIO, True), (errno.EACCES, True), (errno.EMFILE, False)]
)
def test_an_unreadable_file_is_withdrawn_unless_the_process_is_at_fault(
    offered, code, is_lost, monkeypatch
):
    offer, open_file = offered(), SimFiles.open

    def refuse(files, name):
        if name == offer.name:
            raise OSError(code, "refused")
        return open_file(files, name)

    monkeypatch.setattr(SimFiles, "open", refuse)
    offer.world.run(12)
    assert (offer.name not in offer.sender.files) == blames_disk(offer.sender) == is_lost


@either_file
def test_a_lying_receiver_causes_no_build_and_few_hashes_and_hides_no_deletion(offered, hashed):
    offer = offered()
    for _ in range(400):
        offer.complain(offer.receiver.id)
        offer.world.run(0.25)
    assert offer.name in offer.sender.files
    assert 1 < hashed.count(offer.name) <= 5
    del offer.sender.files[offer.name]
    offer.finish()


def test_a_liar_does_not_delay_the_check_for_another_receiver():
    offer = Snapshot()
    offer.world.run(40)
    offer.sender.files[offer.name] = b""
    offer.complain(next(x.id for x in offer.world.alive if x not in (offer.sender, offer.receiver)))
    offer.finish()
