"""Failing providers and networks, over real HTTP: retries and errors."""

from __future__ import annotations

import contextlib
import io
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest
import urllib3

from quorumvault.backup.errors import (
    NotThere,
    StorageDenied,
    StorageError,
    StorageFull,
    StorageUnreachable,
)
from quorumvault.storage.calls import RetryPolicy
from quorumvault.storage.client import Storage
from quorumvault.storage.failures import classify
from tests.support.backup.storage_servers import (
    PASSWORD,
    QUICK,
    S3_KEY,
    S3_SECRET,
    Exchange,
    Proxy,
    answers,
    cuts_answer,
    cuts_upload,
    loses_answer,
    never_answers,
    proxied,
    s3_storage_at,
    webdav_storage_at,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    Make = Callable[..., Storage]

CHUNK = "qv1-00ff/chunks/ab/abcdef"
OTHER = "qv1-00ff/chunks/ab/123456"
DATA = os.urandom(300_000)
IMPATIENT = replace(QUICK, call_s=0.2, bytes_per_s=1e9)
S3_REFUSES = b"<Error><Code>AccessDenied</Code><Message>No.</Message></Error>"
S3_QUOTA = b"<Error><Code>QuotaExceeded</Code><Message>Full.</Message></Error>"
S3_FULL = b"<Error><Code>XMinioStorageFull</Code><Message>Minimum free disk</Message></Error>"
S3_SLOW = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"


@pytest.fixture(params=["s3", "webdav"])
def kind(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def proxy(request: pytest.FixtureRequest, kind: str) -> Iterator[Proxy]:
    with proxied(request.getfixturevalue(f"{kind}_server")) as proxy:
        yield proxy


@pytest.fixture
def make(kind: str, proxy: Proxy) -> Iterator[Make]:
    """Return a function that opens the same storage behind the proxy, each time with new
    connections and state.
    """
    path = f"{'phones' if kind == 's3' else 'backups'}/{uuid4().hex}"
    made: list[Storage] = []

    def storage(retries: RetryPolicy = QUICK) -> Storage:
        at = s3_storage_at if kind == "s3" else webdav_storage_at
        made.append(at(proxy.address, path, retries))
        return made[-1]

    yield storage
    for one in made:
        one.close()


@pytest.fixture
def storage(make: Make) -> Storage:
    """A storage with one object, CHUNK."""
    storage = make()
    storage.put(CHUNK, DATA)
    return storage


# ---------------------------------------------------------------- what passes


@pytest.mark.parametrize("status", [500, 503, 429])
def test_a_transient_error_is_retried(
    storage: Storage, proxy: Proxy, kind: str, status: int
) -> None:
    listing = "GET" if kind == "s3" else "PROPFIND"
    for method in dict.fromkeys(("PUT", "GET", listing)):
        proxy.on(method, answers(status, S3_SLOW), times=1)
    storage.put(OTHER, b"1")
    assert storage.get(CHUNK, len(DATA)) == DATA
    proxy.on(listing, answers(status), times=1)
    assert {stored.name for stored in storage.list("")} == {CHUNK, OTHER}
    assert all(rule.hits == 1 for rule in proxy.rules)


@pytest.mark.parametrize("refuses", [answers(503), loses_answer], ids=["503", "hangs up"])
@pytest.mark.parametrize("transfer_succeeds", [True, False])
def test_a_request_over_the_servers_limit_waits_for_a_long_transfer(
    storage: Storage, proxy: Proxy, refuses: Callable[[Exchange], None], transfer_succeeds: bool
) -> None:
    may_end = threading.Event()

    def takes_long(exchange: Exchange) -> None:
        assert may_end.wait(20)
        exchange.send(exchange.forward())

    long = proxy.on("GET", takes_long, ends="/long")
    refused = proxy.on("PUT", refuses, ends=OTHER, times=QUICK.tries)
    if transfer_succeeds:
        storage.put("long", DATA)
    with ThreadPoolExecutor(2) as threads:
        threads.submit(storage.get, "long", len(DATA))
        proxy.wait_for(long, 1)
        upload = threads.submit(storage.put, OTHER, b"1")
        proxy.wait_for(refused, QUICK.tries)
        may_end.set()
    if transfer_succeeds:
        upload.result()
        assert storage.get(OTHER, 1) == b"1"
    else:
        assert isinstance(upload.exception(), StorageUnreachable)


@pytest.mark.parametrize(("status", "sign"), [(429, "limit on requests"), (423, "is locked")])
def test_a_rate_limit_and_a_lock_are_waited_for_longer_than_other_errors(
    storage: Storage, proxy: Proxy, make: Make, status: int, sign: str
) -> None:
    rule = proxy.on("PUT", answers(status), times=QUICK.tries + 2)
    storage.put(OTHER, b"1")
    assert rule.hits == rule.times
    assert storage.get(OTHER, 1) == b"1"
    rule.times = None
    with pytest.raises(StorageUnreachable, match=sign):
        make(replace(QUICK, patience_s=0.05)).put(OTHER, b"2")


def test_a_persistent_error_is_reported_after_a_few_tries(storage: Storage, proxy: Proxy) -> None:
    rule = proxy.on("PUT", answers(500))
    with pytest.raises(StorageUnreachable, match=r"500.*Try again when it is reachable"):
        storage.put(OTHER, b"1")
    assert rule.hits == QUICK.tries
    assert storage.size(OTHER) is None
    assert storage.get(CHUNK, len(DATA)) == DATA


@pytest.mark.parametrize("kind", ["webdav"])
def test_an_upload_that_a_webdav_server_fails_with_405_is_retried(storage, proxy):
    rule = proxy.on("PUT", answers(405), times=QUICK.tries - 1)
    storage.put(OTHER, DATA)
    assert rule.hits == rule.times
    assert storage.get(OTHER, len(DATA)) == DATA


@pytest.mark.parametrize("method", ["PUT", "GET"])
def test_a_method_that_is_never_allowed_is_reported_with_advice(storage, proxy, kind, method):
    rule = proxy.on(method, answers(405))
    with pytest.raises(StorageError, match=r"405.*Check the (address|credentials)") as caught:
        storage.put(OTHER, b"1") if method == "PUT" else storage.get(CHUNK, len(DATA))
    assert not isinstance(caught.value, StorageUnreachable)
    assert rule.hits == (QUICK.tries if (kind, method) == ("webdav", "PUT") else 1)


def test_an_upload_cut_off_once_arrives_complete(storage: Storage, proxy: Proxy) -> None:
    rule = proxy.on("PUT", cuts_upload, times=1)
    storage.put(OTHER, DATA)
    assert rule.hits == 1
    assert storage.get(OTHER, len(DATA)) == DATA


def test_an_upload_that_is_always_cut_off_is_reported_and_never_passes_for_complete(
    storage: Storage, proxy: Proxy, make: Make
) -> None:
    proxy.on("PUT", cuts_upload)
    with pytest.raises(StorageUnreachable):
        storage.put(OTHER, DATA)
    assert make().size(OTHER) != len(DATA)
    assert make().get(CHUNK, len(DATA)) == DATA


def test_a_server_that_acknowledges_half_an_upload_is_detected(
    webdav_server: str,
) -> None:
    with proxied(webdav_server) as proxy:
        storage = webdav_storage_at(proxy.address, f"backups/{uuid4().hex}")

        def halves(exchange):
            handler = exchange.handler
            body = exchange.body()
            handler.headers.replace_header("Content-Length", str(len(body) // 2))
            exchange.send(proxy.ask(handler, body[: len(body) // 2]))

        proxy.on("PUT", halves)
        with pytest.raises(StorageUnreachable, match=r"accepted 300000 .* but has 150000 bytes"):
            storage.put(CHUNK, DATA)
        storage.close()


def test_an_upload_whose_answer_is_lost_is_sent_again(storage: Storage, proxy: Proxy) -> None:
    proxy.on("PUT", loses_answer, times=1)
    storage.put(OTHER, DATA)
    assert storage.get(OTHER, len(DATA)) == DATA


def test_a_download_cut_off_once_arrives_complete(storage: Storage, proxy: Proxy) -> None:
    rule = proxy.on("GET", cuts_answer, times=1)
    assert storage.get(CHUNK, len(DATA)) == DATA
    assert rule.hits == 1


def test_a_download_that_is_always_cut_off_gives_no_half_object(
    storage: Storage, proxy: Proxy
) -> None:
    proxy.on("GET", cuts_answer)
    with pytest.raises(StorageUnreachable):
        storage.get(CHUNK, len(DATA))


@pytest.mark.slow
def test_a_stream_resumes_where_it_was_cut_off(storage: Storage, proxy: Proxy) -> None:
    data = os.urandom(9 << 20)
    storage.put(OTHER, data)
    with storage.open(OTHER) as file:
        start = file.read(1000)
        rule = proxy.on("GET", cuts_answer, times=1)
        proxy.on("OPTIONS", answers(200))
        assert start + file.read() == data
    assert rule.hits == 1 or proxy.asked("GET", OTHER) == 1


def test_a_broken_stream_raises_a_storage_error(storage: Storage, proxy: Proxy) -> None:
    proxy.on("GET", cuts_answer)
    with storage.open(CHUNK) as file, pytest.raises(StorageUnreachable):
        file.read()


@pytest.fixture
def in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Upload objects of 11 MiB in three parts, as the product does above 32 MiB."""
    monkeypatch.setattr("quorumvault.storage.transfers.MAX_SINGLE_BYTES", 1 << 20)
    monkeypatch.setattr("quorumvault.storage.transfers.PART_BYTES", 5 << 20)
    monkeypatch.setattr("quorumvault.storage.transfers.BLOCK_BYTES", 1 << 20)


@pytest.mark.slow
@pytest.mark.usefixtures("in_parts")
def test_a_large_file_whose_upload_fails_midway_leaves_no_object(
    storage: Storage, proxy: Proxy, make: Make, kind: str
) -> None:
    data = os.urandom(11 << 20)
    within = "partNumber=3" if kind == "s3" else OTHER
    proxy.on("PUT", answers(403, S3_REFUSES), within=within)
    with pytest.raises(StorageDenied):
        storage.put_file(OTHER, io.BytesIO(data), len(data))
    assert make().size(OTHER) is None


@pytest.mark.slow
@pytest.mark.usefixtures("in_parts")
def test_a_large_file_is_sent_again_from_its_start(
    storage: Storage, proxy: Proxy, kind: str
) -> None:
    data = os.urandom(11 << 20)
    within = "partNumber=3" if kind == "s3" else OTHER
    rule = proxy.on("PUT", cuts_upload, within=within, times=1)
    storage.put_file(OTHER, io.BytesIO(data), len(data))
    assert rule.hits == 1
    assert storage.get(OTHER, len(data)) == data


# ---------------------------------------------------------------- no answer


def impatient(storage: Storage, policy: RetryPolicy) -> None:
    """Shorten the time limit, now that the storage has its object."""
    storage._store._calls._policy = policy
    if storage.safe_url.startswith("s3:"):
        ((_, pools, _),) = storage._store._bucket._logins.values()
        pools._pools[0].timeout = urllib3.Timeout(connect=None, read=policy.call_s)
    else:
        with storage._store._connections.one() as files:
            files.client.http.timeout = (None, policy.call_s, None, None)


@pytest.mark.parametrize("method", ["GET", "PUT"])
def test_no_answer_in_time_is_reported(
    storage: Storage, proxy: Proxy, kind: str, method: str
) -> None:
    impatient(storage, IMPATIENT)
    rule = proxy.on(method, never_answers)
    with pytest.raises(StorageUnreachable, match="no answer in time"):
        storage.put(CHUNK, b"1") if method == "PUT" else storage.get(CHUNK, len(DATA))
    # A write without an answer may still be running. S3 replaces objects atomically; elsewhere a
    # second write could mix with the first.
    once = method == "PUT" and kind == "webdav"
    proxy.wait_for(rule, 1 if once else IMPATIENT.tries)
    assert rule.hits == (1 if once else IMPATIENT.tries)


@pytest.mark.parametrize("kind", ["webdav"])
@pytest.mark.parametrize("page", [b"<html><body>Back soon</body></html>", b"Please log in"])
def test_a_web_page_is_not_taken_for_an_empty_folder(storage, proxy, page):
    proxy.on("PROPFIND", answers(200, page))
    for call in (lambda: list(storage.list("")), lambda: storage.size(CHUNK)):
        with pytest.raises(StorageUnreachable, match="not a WebDAV listing"):
            call()


def test_an_unreachable_server_is_reported(proxy: Proxy, kind: str) -> None:
    nobody = "http://127.0.0.1:9"
    at = s3_storage_at if kind == "s3" else webdav_storage_at
    with at(nobody, "phones/a") as storage:
        for call in (
            lambda: storage.put(CHUNK, b"1"),
            lambda: storage.get(CHUNK, 1),
            lambda: storage.size(CHUNK),
            lambda: list(storage.list("")),
            lambda: storage.delete([CHUNK]),
        ):
            with pytest.raises(StorageUnreachable, match=r"Try again when it is reachable"):
                call()


# ---------------------------------------------------------------- what does not pass


@pytest.mark.parametrize("method", ["PUT", "GET"])
def test_a_refusal_is_reported_at_once(storage: Storage, proxy: Proxy, method: str) -> None:
    rule = proxy.on(method, answers(403, S3_REFUSES))
    with pytest.raises(StorageDenied, match="Check the credentials") as caught:
        storage.put(OTHER, b"1") if method == "PUT" else storage.get(CHUNK, len(DATA))
    assert rule.hits == 1
    for secret in (S3_SECRET, S3_KEY, PASSWORD):
        assert secret not in str(caught.value)


def test_a_failure_is_not_confused_with_the_error_that_the_caller_is_handling(
    storage: Storage, proxy: Proxy
) -> None:
    proxy.on("GET", loses_answer, ends=CHUNK)
    try:
        storage.get(OTHER, 1)
    except NotThere:
        with pytest.raises(StorageUnreachable):
            storage.get(CHUNK, len(DATA))
    else:
        pytest.fail("the object exists")


def test_a_wrong_password_is_reported(webdav_server: str) -> None:
    host = webdav_server.removeprefix("http://")
    with (
        Storage(f"webdav://anna:not-her-password@{host}/backups", retries=QUICK) as storage,
        pytest.raises(StorageDenied, match="401") as caught,
    ):
        storage.put(CHUNK, b"1")
    assert "not-her-password" not in str(caught.value)
    assert "For more information" not in str(caught.value)  # httpx adds a link to a page about HTTP


@pytest.mark.parametrize(("status", "body"), [(507, b""), (403, S3_QUOTA), (400, S3_FULL)])
def test_a_full_storage_is_reported_and_keeps_what_was_complete(
    storage: Storage, proxy: Proxy, kind: str, status: int, body: bytes
) -> None:
    if kind == "webdav" and status != 507:
        body, status = b"", 507  # the WebDAV status for a full storage (RFC 4918, 11.5)
    rule = proxy.on("PUT", answers(status, body))
    with pytest.raises(StorageFull, match="Free some space"):
        storage.put(OTHER, DATA)
    assert rule.hits == 1
    assert storage.get(CHUNK, len(DATA)) == DATA


NO_BULK = {
    "MissingContentMD5": (400, "Missing required header for this request: Content-Md5."),
    "InvalidRequest": (400, "Missing required header for this request: Content-MD5"),
    "NotImplemented": (501, "A header you provided implies functionality not implemented"),
    "MethodNotAllowed": (405, "The specified method is not allowed against this resource"),
}


@pytest.mark.parametrize("code", NO_BULK)
def test_a_server_that_can_not_delete_many_objects_at_once_deletes_them_one_by_one(
    s3_server: str, code: str
) -> None:
    status, message = NO_BULK[code]
    error = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()
    with proxied(s3_server) as proxy:
        storage = s3_storage_at(proxy.address, f"phones/{uuid4().hex}")
        for name in (CHUNK, OTHER):
            storage.put(name, b"1")
        rule = proxy.on("POST", answers(status, error))
        storage.delete([CHUNK, OTHER])
        assert rule.hits == 1
        assert list(storage.list("")) == []
        storage.close()


def test_an_object_in_an_archive_tier_has_to_be_restored_there_first(s3_server: str) -> None:
    archived = b"<Error><Code>InvalidObjectState</Code><Message>Not valid.</Message></Error>"
    with proxied(s3_server) as proxy:
        storage = s3_storage_at(proxy.address, f"phones/{uuid4().hex}")
        storage.put(CHUNK, b"1")
        rule = proxy.on("GET", answers(403, archived))
        with pytest.raises(StorageUnreachable, match="Restore it at the provider first"):
            storage.get(CHUNK, 1)
        assert rule.hits == 1
        storage.close()


class ReportedError(Exception):
    """An error with an HTTP status, as the packages of Google and Azure raise it."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status_code = status


@pytest.mark.parametrize(
    ("status", "text", "kind"),
    [
        (403, "User Rate Limit Exceeded. reason: userRateLimitExceeded", "busy"),
        (403, "Quota exceeded for quota metric 'Queries' and limit 'Queries per minute'", "busy"),
        (429, "Quota exceeded for quota group 'default'", "busy"),
        (403, "The download quota for this file has been exceeded: downloadQuotaExceeded", "busy"),
        (403, "The user's Drive storage quota has been exceeded: storageQuotaExceeded", "full"),
        (403, "The user does not have sufficient permissions for this file", "denied"),
        (409, "This operation is not permitted on an archived blob. BlobArchived", "archived"),
    ],
)
def test_a_request_quota_is_not_reported_as_a_full_disk(status: int, text: str, kind: str) -> None:
    assert classify(ReportedError(status, text)).kind == kind


def test_an_absent_bucket_is_reported_not_listed_as_empty(s3_server: str) -> None:
    with s3_storage_at(s3_server, "no-such-bucket/phone") as storage:
        for call in (
            lambda: storage.put(CHUNK, b"1"),
            lambda: storage.get(CHUNK, 1),
            lambda: list(storage.list("")),
            lambda: storage.folders("qv"),
        ):
            with pytest.raises(StorageError, match="bucket that does not exist") as caught:
                call()
            assert not isinstance(caught.value, NotThere)


def test_an_object_that_the_provider_will_not_remove_is_reported(s3_server: str) -> None:
    with proxied(s3_server) as proxy:
        storage = s3_storage_at(proxy.address, f"phones/{uuid4().hex}")
        storage.put(CHUNK, b"1")
        partly = (
            b"<DeleteResult><Error><Key>k</Key><Code>AccessDenied</Code></Error></DeleteResult>"
        )
        proxy.on("POST", answers(200, partly))
        proxy.on("DELETE", answers(403, S3_REFUSES))
        with pytest.raises(StorageDenied, match="remove"):
            storage.delete([CHUNK])
        storage.close()


# ---------------------------------------------------------------- listings that lag behind


@contextlib.contextmanager
def lagging(proxy: Proxy, kind: str, before: Callable[[Exchange], None]) -> Iterator[None]:
    """Requests for listings get the earlier answers; requests for objects get current ones."""
    if kind == "s3":
        rules = [proxy.on("GET", before, within="list-type=2")]
    else:
        rules = [proxy.on("PROPFIND", before, ends=folder) for folder in ("/chunks", "/chunks/ab")]
    yield
    assert rules[0].hits >= 1
    for rule in rules:
        rule.times = 0


def test_a_new_object_that_a_listing_lacks_is_found_by_name(
    storage: Storage, proxy: Proxy, kind: str
) -> None:
    assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK}
    before = proxy.as_it_was()
    storage.put(OTHER, b"1")
    with lagging(proxy, kind, before):
        assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK}
        assert storage.size(OTHER) == 1
        assert storage.get(OTHER, 1) == b"1"
    assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK, OTHER}


def test_a_new_folder_that_a_listing_lacks_is_found_by_name(webdav_server: str) -> None:
    """The second device is told that it cannot create the folder, as the slower thread is."""
    path = f"backups/{uuid4().hex}"
    with (
        proxied(webdav_server) as proxy,
        webdav_storage_at(webdav_server, path) as first,
        webdav_storage_at(proxy.address, path) as second,
    ):
        assert not list(second.list("qv1-00ff/chunks/"))
        before = proxy.as_it_was()
        first.put(CHUNK, b"1")
        with lagging(proxy, "webdav", before):
            assert not list(second.list("qv1-00ff/chunks/"))
            second.put(OTHER, b"2")
        assert first.get(OTHER, 1) == b"2"


def test_a_removed_object_that_a_listing_shows_is_not_found_by_name(
    storage: Storage, proxy: Proxy, kind: str
) -> None:
    storage.put(OTHER, b"1")
    assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK, OTHER}
    before = proxy.as_it_was()
    storage.delete([OTHER])
    with lagging(proxy, kind, before):
        assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK, OTHER}
        assert storage.size(OTHER) is None
        with pytest.raises(NotThere):
            storage.get(OTHER, 1)
        storage.delete([OTHER])
    assert {stored.name for stored in storage.list("qv1-00ff/chunks/")} == {CHUNK}


def test_a_folder_that_another_device_removed_meanwhile_is_made_again(
    webdav_server: str,
) -> None:
    path = f"backups/{uuid4().hex}"
    with (
        webdav_storage_at(webdav_server, path) as mine,
        webdav_storage_at(webdav_server, path) as theirs,
    ):
        mine.put(CHUNK, b"1")
        theirs.delete([CHUNK])
        theirs.remove_folder("qv1-00ff")
        assert theirs.folders() == []
        mine.put(CHUNK, b"2")
        assert theirs.get(CHUNK, 1) == b"2"


def test_a_removal_spares_objects_that_an_outdated_listing_does_not_show(
    storage: Storage, proxy: Proxy, kind: str
) -> None:
    listing = "GET" if kind == "s3" else "PROPFIND"
    empty = proxy.on(listing, answers(404), ends="/qv1-00ff")
    storage.put(OTHER, b"1")
    storage.delete([OTHER])
    empty.times = 0
    assert storage.get(CHUNK, len(DATA)) == DATA
