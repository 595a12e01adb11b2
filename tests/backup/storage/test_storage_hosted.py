"""What hosted providers are reported to do; all of them are emulated."""

from __future__ import annotations

import subprocess
import sys
import threading
from dataclasses import replace

import pytest
from botocore.exceptions import ClientError
from fsspec import AbstractFileSystem

from quorumvault.backup.errors import StorageDenied, StorageError, StorageFull, StorageUnreachable
from quorumvault.storage import connect
from quorumvault.storage.client import Storage
from quorumvault.storage.drive.transport import HttpError
from quorumvault.storage.failures import provider_error
from quorumvault.storage.urls import parse_url
from tests.support.backup.storage_servers import (
    QUICK,
    answers,
    proxied,
    s3_storage_at,
    webdav_storage_at,
)

LIMIT = "has a limit on requests"
S3_ERROR = "<Error><Code>{}</Code><Message>{}</Message></Error>"
DAV_ERROR = "<d:error><s:exception>{}</s:exception><s:message>{}</s:message></d:error>"


@pytest.mark.parametrize(
    ("code", "text", "kind", "advice"),
    [
        ("AccessDenied", "storage cap exceeded", StorageFull, "no room"),
        ("AccessDenied", "transaction (Class B) cap exceeded", StorageUnreachable, "raise that"),
        ("SignatureDoesNotMatch", "Invalid argument.", StorageError, "when_required"),
        ("SignatureDoesNotMatch", "Check your key", StorageDenied, "credentials"),
    ],
)
def test_a_refusal_is_blamed_on_its_true_cause(code, text, kind, advice):
    answer = {"Error": {"Code": code, "Message": text}, "ResponseMetadata": {"HTTPStatusCode": 403}}
    error = provider_error(ClientError(answer, "PutObject"), parse_url("s3://b"), "write", "name")
    assert (type(error), advice in str(error)) == (kind, True)


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        (OSError("Forbidden: b/o\nUser Rate Limit Exceeded"), LIMIT),  # gcsfs
        (OSError("Forbidden: b/o\nQuota exceeded for 'Queries per day'"), LIMIT),
        (OSError("Forbidden: b/o\nIt does not have storage.objects.get access"), "credentials"),
        (HttpError(503, "Egress is over the account limit."), LIMIT),  # Azure
        (HttpError(503, "ErrorCode:ServerBusy"), LIMIT),
        (HttpError(403, "downloadQuotaExceeded"), LIMIT),  # Google Drive
    ],
)
def test_the_limits_of_google_and_azure_are_named(error, advice):
    assert advice in str(provider_error(error, parse_url("s3://b"), "read", "name"))


@pytest.mark.parametrize(
    ("protocol", "status", "reason", "advice"),
    [
        ("s3", 403, ("AccessDenied", "transaction (Class B) cap exceeded"), LIMIT),
        ("s3", 503, ("SlowDown", "Please reduce your request rate."), LIMIT),
        ("s3", 403, ("AccessDenied", "Access Denied"), "credentials"),
        ("webdav", 403, ("TrafficRateExhausted", ""), LIMIT),
        ("webdav", 503, ("BlockedTemporarily", "Too many requests are received recently"), LIMIT),
        ("webdav", 509, ("", ""), LIMIT),
        ("webdav", 503, ("", ""), "limit on requests or connections"),
        ("webdav", 403, ("Forbidden", "No read permissions"), "credentials"),
    ],
)
def test_a_limit_is_named_whichever_request_meets_it(request, protocol, status, reason, advice):
    body, connect_to = (
        (S3_ERROR, s3_storage_at) if protocol == "s3" else (DAV_ERROR, webdav_storage_at)
    )
    with (
        proxied(request.getfixturevalue(f"{protocol}_server")) as proxy,
        connect_to(proxy.address, "phones/limit", replace(QUICK, patience_s=0)) as storage,
    ):
        for method in ("GET", "HEAD", "PUT", "PROPFIND"):
            proxy.on(method, answers(status, body.format(*reason).encode()))
        for call in (
            lambda: storage.size("name"),
            lambda: storage.get("name", 1),
            lambda: storage.put("name", b"1"),
            lambda: [*storage.list("")],
        ):
            with pytest.raises(StorageError, match=advice):
                call()


@pytest.mark.parametrize(
    ("status", "reason"),
    [(509, ""), (503, "Bandwidth limit exceeded"), (500, "TrafficRateExhausted")],
)
def test_a_server_error_is_tried_again_even_if_it_names_a_limit(webdav_server, status, reason):
    with (
        proxied(webdav_server) as proxy,
        webdav_storage_at(proxy.address, "phones/brief-limit", QUICK) as storage,
    ):
        for method in ("GET", "PUT"):
            proxy.on(method, answers(status, DAV_ERROR.format("", reason).encode()), times=1)
        storage.put("name", b"1")
        assert storage.get("name", 1) == b"1"


class WithoutBuckets(AbstractFileSystem):
    def mkdir(self, path, **_):
        pytest.fail(f"gcsfs would create the bucket of {path}")

    def pipe_file(self, path, _value):
        raise FileNotFoundError(path)


@pytest.mark.parametrize("protocol", ["gs", "az"])
def test_a_mistyped_bucket_is_not_created(monkeypatch, protocol):
    monkeypatch.setattr("quorumvault.storage.client.require_package", lambda _: None)
    monkeypatch.setattr(connect, "_open_url", lambda *_: (WithoutBuckets(), "bakcups/phone"))
    with pytest.raises(StorageError, match="bucket that does not exist"):
        Storage(f"{protocol}://bakcups/phone").put("folder/name", b"")


def test_a_package_without_time_limits_is_not_awaited_forever(monkeypatch):
    over = threading.Event()
    monkeypatch.setattr(
        "fsspec.implementations.memory.MemoryFileSystem.ls", lambda *_, **__: over.wait()
    )
    storage = Storage("memory://phones", retries=replace(QUICK, call_s=0.05))
    try:
        with pytest.raises(StorageUnreachable, match="no answer in time"):
            storage.folders()
    finally:
        over.set()


WITH_ASYNCIO = """
from gevent import monkey; monkey.patch_all()
import asyncio, fsspec.asyn, gevent
from quorumvault.storage.client import Storage

class Policy(asyncio.DefaultEventLoopPolicy):
    new_event_loop = None
asyncio.set_event_loop_policy(Policy())

class Cloud(fsspec.asyn.AsyncFileSystem):
    protocol = "cloud"
    def __init__(self, loop=None, **options):
        super().__init__(loop=loop, **options)
    async def _cat_file(self, path, **_):
        await asyncio.sleep(0.05)
        return await asyncio.to_thread(path.encode)
fsspec.register_implementation("cloud", Cloud)

loops = set()
def watch():
    while True:
        loops.add(asyncio._get_running_loop())
        gevent.sleep(0.001)
gevent.spawn(watch)
print(Storage("cloud://bucket").get("name", 99).decode(), loops)
"""


@pytest.mark.slow
def test_a_package_that_uses_asyncio_needs_nothing_of_the_apps_and_leaves_it_alone():
    command = [sys.executable, "-c", WITH_ASYNCIO]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("bucket/name {None}\n", "")
