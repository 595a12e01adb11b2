"""A node's cluster file moves only forward, and is on disk before the node follows it."""

from __future__ import annotations

import asyncio
import io
import json
import socket
import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from uuid import UUID

import aiohttp
import msgspec
import pytest
from aiohttp import web

from cluster.membership.cluster_file import (
    MAX_FILE_BYTES,
    ClusterFile,
    ClusterFileError,
    at_level,
    encode,
    load,
    replaced,
    save,
)
from cluster.transport.certificates import (
    TlsFiles,
    client_context,
    create_authority,
    issue,
    node_uri,
    operator_uri,
    server_context,
)
from node.admin import Admin
from node.config.cluster_updates import ClusterFileConflict, RunningClusterFile, refusal
from node.withdrawals import RunningWithdrawals
from tests.support.cluster.table_cluster import CLUSTER_ID, FOUNDING, place, restored

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


ONE = replaced(FOUNDING, 4, place(6, 4))
TWO = replaced(ONE, 5, place(7, 5))
OTHERWISE = replaced(FOUNDING, 3, place(6, 3))
# Would allow ten times as many guesses, if a node accepted it.
FOREIGN = msgspec.structs.replace(TWO, limit=100)


@pytest.mark.parametrize(
    ("current", "offered", "why"),
    [
        (FOUNDING, ONE, ""),
        (FOUNDING, TWO, ""),
        (ONE, TWO, ""),
        (ONE, FOUNDING, "older revision 0"),
        (TWO, FOUNDING, "older revision 0"),
        (ONE, OTHERWISE, "does not continue"),
        (TWO, OTHERWISE, "does not continue"),
        (OTHERWISE, TWO, "does not continue"),
        (FOUNDING, FOREIGN, "another vault"),
        (FOUNDING, at_level(ONE, 2), ""),
        (at_level(FOUNDING, 2), ONE, "older level 1"),
        (ONE, at_level(FOUNDING, 2), "does not continue"),
        (FOUNDING, restored(FOUNDING), "another life"),
        (restored(FOUNDING), at_level(ONE, 2), "another life"),
    ],
)
def test_only_a_continuation_of_the_current_file_is_accepted(current, offered, why) -> None:
    found = refusal(current, offered)
    assert why in found
    assert bool(found) == bool(why)


@dataclass
class FileOnDisk:
    """A cluster file on disk, and the revisions that the node followed."""

    path: Path
    followed: list[int] = field(default_factory=list)

    def __post_init__(self) -> None:
        save(self.path, FOUNDING)
        self.cluster_file = RunningClusterFile(FOUNDING, self.path, self.follow)

    def follow(self, cluster: ClusterFile) -> None:
        assert load(self.path) == cluster  # on disk before it is followed
        self.followed.append(cluster.revision)


@pytest.fixture
def stored(tmp_path: Path) -> FileOnDisk:
    (tmp_path / "node").mkdir()
    return FileOnDisk(tmp_path / "node" / "cluster.json")


async def test_a_newer_file_is_stored_before_it_is_applied(stored: FileOnDisk) -> None:
    assert await stored.cluster_file.store(encode(TWO))
    assert load(stored.path) == TWO
    assert stored.followed == []
    stored.cluster_file.follow()
    assert stored.followed == [2]
    assert not await stored.cluster_file.store(encode(TWO))


@pytest.mark.parametrize("offered", [FOUNDING, OTHERWISE, FOREIGN])
async def test_a_file_that_does_not_extend_the_current_one_changes_nothing(
    stored: FileOnDisk, offered: ClusterFile
) -> None:
    await stored.cluster_file.store(encode(ONE))
    before = stored.path.read_bytes()
    with pytest.raises((ClusterFileConflict, ClusterFileError)) as refused:
        await stored.cluster_file.store(encode(offered))
    assert "\n" not in str(refused.value)
    assert stored.path.read_bytes() == before
    assert stored.cluster_file.current == ONE


async def test_a_file_that_cannot_be_written_is_not_applied(stored: FileOnDisk) -> None:
    stored.path.unlink()
    stored.path.mkdir()  # not even root can replace a directory by a file
    with pytest.raises(ClusterFileError, match="cannot be written"):
        await stored.cluster_file.store(encode(ONE))
    assert stored.cluster_file.current == FOUNDING
    assert stored.followed == []


# ---- over the admin listener


@dataclass
class Listener:
    """A real admin listener on loopback."""

    stored: FileOnDisk
    url: str
    folder: Path

    def session(self, who: str = "operator") -> aiohttp.ClientSession:
        folder = self.folder / who
        context = client_context(self.folder / "ca.pem", folder / "cert.pem", folder / "key.pem")
        return aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context))

    async def put(self, data: bytes, who: str = "operator") -> tuple[int, dict]:
        async with (
            self.session(who) as session,
            session.put(f"{self.url}/v1/cluster", data=io.BytesIO(data)) as answer,
        ):
            return answer.status, await answer.json(content_type=None)


@pytest.fixture
async def listener(stored: FileOnDisk, tmp_path: Path, audited) -> AsyncIterator[Listener]:
    authority = create_authority("table")
    (tmp_path / "ca.pem").write_bytes(authority.cert_pem)
    uris = {
        "node": node_uri(CLUSTER_ID, 1),
        "peer": node_uri(CLUSTER_ID, 2),
        "operator": operator_uri(CLUSTER_ID, "ada"),
        "stranger": operator_uri(UUID(int=7), "ada"),
    }
    for who, uri in uris.items():
        issued = issue(
            authority, uri=uri, hosts=["127.0.0.1"], days=1, server=who == "node", client=True
        )
        (tmp_path / who).mkdir(exist_ok=True)
        (tmp_path / who / "cert.pem").write_bytes(issued.cert_pem)
        (tmp_path / who / "key.pem").write_bytes(issued.key_pem)
    admin = Admin(
        stored.cluster_file,
        reporter=None,
        actions=None,
        reloader=None,
        events=None,
        backups=None,
        audit=audited.recorder,
        withdrawn=RunningWithdrawals(tmp_path),
    )
    files = TlsFiles(
        tmp_path / "ca.pem", tmp_path / "node" / "cert.pem", tmp_path / "node" / "key.pem"
    )
    runner = web.ServerRunner(web.Server(admin.serve, access_log=None))
    await runner.setup()
    listening = socket.create_server(("127.0.0.1", 0))
    context = server_context(files, require_client=True)
    await web.SockSite(runner, listening, ssl_context=context).start()
    yield Listener(stored, f"https://127.0.0.1:{listening.getsockname()[1]}", tmp_path)
    await runner.cleanup()


async def test_an_operator_reads_and_replaces_the_file(listener: Listener) -> None:
    async with (
        listener.session() as session,
        session.get(f"{listener.url}/v1/cluster") as answer,
    ):
        assert (answer.status, await answer.read()) == (200, encode(FOUNDING))
    assert await listener.put(encode(ONE)) == (200, {"revision": 1, "changed": True})
    assert listener.stored.followed == [1]
    assert await listener.put(encode(ONE)) == (200, {"revision": 1, "changed": False})
    assert listener.stored.followed == [1]
    assert load(listener.stored.path) == ONE


async def test_the_operator_is_answered_before_the_replaced_node_ends(listener: Listener) -> None:
    def end(cluster: ClusterFile) -> None:
        raise SystemError(f"the process ends here, revision {cluster.revision}")

    listener.stored.cluster_file._on_change = end
    assert await listener.put(encode(ONE)) == (200, {"revision": 1, "changed": True})


async def test_a_node_applies_the_file_even_if_the_operator_disconnects(
    listener: Listener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file is on disk, so at the next try the node would consider it unchanged and never follow
    it.
    """

    async def hung_up(*_: object) -> None:
        raise ConnectionResetError

    with monkeypatch.context() as patched:
        patched.setattr(web.Response, "prepare", hung_up)
        with pytest.raises(aiohttp.ClientError):
            await listener.put(encode(ONE))
    assert load(listener.stored.path) == ONE
    assert listener.stored.followed == [1]


@pytest.mark.parametrize(
    ("offered", "why"),
    [
        (FOUNDING, "older revision 0"),
        (OTHERWISE, "does not continue"),
        (FOREIGN, "another vault's"),
    ],
)
async def test_a_conflict_is_409_and_says_what_to_do(
    listener: Listener, offered: ClusterFile, why: str
) -> None:
    await listener.put(encode(ONE))
    status, problem = await listener.put(encode(offered))
    assert (status, problem["code"]) == (409, "conflict")
    assert problem["type"] == "urn:quorumvault:problem:conflict"
    assert why in problem["detail"]
    assert listener.stored.followed == [1]


@pytest.mark.parametrize("who", ["peer", "stranger"])
async def test_only_an_operator_can_read_or_replace_the_file(listener: Listener, who: str) -> None:
    assert (await listener.put(encode(ONE), who))[0] == 403
    async with (
        listener.session(who) as session,
        session.get(f"{listener.url}/v1/cluster") as answer,
    ):
        assert answer.status == 403
    assert load(listener.stored.path) == FOUNDING


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"", 400),
        (b"{}", 400),
        (b"\xff" * 100, 400),
        (b"[" * 100_000, 400),
        pytest.param(b" " * (MAX_FILE_BYTES + 1), 413, id="too long"),
        (json.dumps({"version": 1, "reset": True}).encode(), 400),
    ],
)
async def test_a_malformed_cluster_file_is_refused(
    listener: Listener, data: bytes, status: int
) -> None:
    assert (await listener.put(data))[0] == status
    assert load(listener.stored.path) == FOUNDING


async def test_a_cluster_file_that_cannot_be_written_is_a_503(
    listener: Listener,
) -> None:
    listener.stored.path.unlink()
    listener.stored.path.mkdir()
    status, problem = await listener.put(encode(ONE))
    assert (status, problem["code"]) == (503, "disk")
    assert "cannot be written" in problem["detail"]


@pytest.mark.parametrize("path", ["/v1/unlock", "/v1/reset", "/v1/records", "/v1/ledger"])
async def test_no_call_resets_or_reads_a_record(listener: Listener, path: str) -> None:
    async with listener.session() as session:
        for method in ("GET", "POST", "PUT", "DELETE"):
            async with session.request(method, listener.url + path) as answer:
                assert answer.status == 404
                assert "PUT /v1/cluster" in (await answer.json(content_type=None))["detail"]


async def test_a_cancelled_write_does_not_overwrite_a_newer_file(tmp_path, monkeypatch):
    path = tmp_path / "cluster.json"
    save(path, FOUNDING)
    slow, has_followed = threading.Event(), threading.Event()

    def follow(cluster):
        followed.append(cluster.revision)
        has_followed.set()

    def save_slowly(target, cluster):
        # In newer Pythons, awaiting a thread that has already ended lets no other callback run.
        (slow if cluster == ONE else has_followed).wait(10)
        save(target, cluster)

    monkeypatch.setattr("node.config.cluster_updates.save", save_slowly)
    followed: list[int] = []
    cluster_file = RunningClusterFile(FOUNDING, path, follow)
    first = asyncio.create_task(cluster_file.store(encode(ONE)))
    await asyncio.sleep(0)
    first.cancel()
    with pytest.raises(asyncio.CancelledError):
        await first
    second = asyncio.create_task(cluster_file.store(encode(TWO)))
    await asyncio.sleep(0)
    slow.set()
    assert await second
    assert load(path) == TWO == cluster_file.current
    assert followed[0] == 1, "what was kept for him is followed, though he heard nothing of it"


async def test_operator_actions_and_refusals_are_in_the_audit_trail(
    listener: Listener, audited
) -> None:
    await listener.put(encode(ONE))
    await listener.put(encode(OTHERWISE))
    await listener.put(encode(TWO), "peer")
    lines = await audited.lines()
    assert [(line.kind, line.actor, line.details.get("status")) for line in lines] == [
        ("request", "operator ada", None),
        ("result", "operator ada", 200),
        ("request", "operator ada", None),
        ("result", "operator ada", 409),
        ("refused", "node 2", 403),
    ]
    assert sorted(lines[0].details["members"]) == [1, 2, 3, 5, 6]


async def test_an_action_that_cannot_be_audited_is_not_performed(
    listener: Listener, stored, audited
):
    audited.set_writable(writable=False)
    status, problem = await listener.put(encode(ONE))
    assert (status, problem["code"]) == (503, "disk")
    assert stored.cluster_file.current == FOUNDING
    assert audited.recorder.failure
    audited.set_writable(writable=True)
    assert await audited.kinds() == ["refused"]
