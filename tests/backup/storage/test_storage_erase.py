"""`erase`: nothing stays at the provider, or its owner hears what does."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

from quorumvault.backup.errors import StorageUnreachable
from tests.support.backup.storage_servers import (
    Exchange,
    answers,
    make_bucket,
    proxied,
    s3_storage_at,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.storage.client import Storage

FOLDER = "qv1-00ff"
CHUNK, OTHER, MOVED = f"{FOLDER}/chunks/ab/abcdef", f"{FOLDER}/chunks/ab/123456", f"{FOLDER}/moved"


class Bucket:
    """A bucket with versioning and object lock, as its owner sees it."""

    def __init__(self, address: str) -> None:
        self.name = f"locked-{uuid4().hex}"
        self.client = make_bucket(address, self.name, ObjectLockEnabledForBucket=True)

    def versions(self) -> list[str]:
        page = self.client.list_object_versions(Bucket=self.name)
        return [each["Key"] for each in (*page.get("Versions", ()), *page.get("DeleteMarkers", ()))]

    def lock(self, name: str) -> None:
        until = datetime.now(UTC) + timedelta(days=1)
        self.client.put_object_retention(
            Bucket=self.name,
            Key=name,
            Retention={"Mode": "COMPLIANCE", "RetainUntilDate": until},
        )


@pytest.fixture
def bucket(s3_server: str) -> Bucket:
    return Bucket(s3_server)


@pytest.fixture
def versioned(s3_server: str, bucket: Bucket) -> Iterator[Storage]:
    """A storage in it: one object was deleted, one replaced, one must stay."""
    with s3_storage_at(s3_server, bucket.name) as storage:
        for name in (CHUNK, OTHER, OTHER, MOVED, "qv1-0000/chunks/ab/1"):
            storage.put(name, b"1")
        storage.delete([CHUNK])
        yield storage


@pytest.mark.gate
def test_erasing_also_removes_the_versions_of_deleted_objects(
    versioned: Storage, bucket: Bucket
) -> None:
    assert bucket.versions().count(CHUNK) == 2  # a version, and the marker that hides it
    erased = versioned.erase(f"{FOLDER}/", keep=[MOVED])
    assert (erased.objects, erased.held) == (1, "")
    assert sorted(bucket.versions()) == ["qv1-0000/chunks/ab/1", MOVED]


def test_what_an_object_lock_keeps_is_reported_and_stays_hidden(
    versioned: Storage, bucket: Bucket
) -> None:
    bucket.lock(OTHER)
    erased = versioned.erase(f"{FOLDER}/")
    assert "keeps 1 older version of deleted objects" in erased.held
    assert {each.name for each in versioned.list("")} == {"qv1-0000/chunks/ab/1"}


def test_a_bucket_that_does_not_list_its_versions_is_reported(
    s3_server: str, bucket: Bucket
) -> None:
    refusal = b"<Error><Code>AccessDenied</Code><Message>No.</Message></Error>"
    with proxied(s3_server) as proxy, s3_storage_at(proxy.address, bucket.name) as storage:
        storage.put(CHUNK, b"1")
        rule = proxy.on("GET", answers(403, refusal), within="versions")
        assert "they can't be listed" in storage.erase(f"{FOLDER}/").held
        assert list(storage.list("")) == []
        rule.act = answers(500)
        with pytest.raises(StorageUnreachable):  # the same call goes on later
            storage.erase(f"{FOLDER}/")


@pytest.mark.parametrize(
    ("storage", "place"),
    [("folder", "snapshots of the disk"), ("webdav", "in a trash or as older versions")],
    indirect=["storage"],
    ids=["folder", "webdav"],
)
def test_a_storage_that_cannot_list_versions_says_where_copies_may_be(
    storage: Storage, place: str
) -> None:
    storage.put(CHUNK, b"1")
    storage.put(MOVED, b"1")
    erased = storage.erase(f"{FOLDER}/", keep=[MOVED])
    assert erased.objects == 1
    assert [each.name for each in storage.list("")] == [MOVED]
    assert place in erased.held
    assert "empty them" in erased.held


def test_a_bucket_without_versions_holds_no_copies(s3_storage: Storage) -> None:
    s3_storage.put(CHUNK, b"1")
    s3_storage.put(MOVED, b"1")
    erased = s3_storage.erase(f"{FOLDER}/", keep=[MOVED])
    assert (erased.objects, erased.held) == (1, "")
    assert [each.name for each in s3_storage.list("")] == [MOVED]


def test_erasing_spares_the_storage_next_to_it_and_other_files(
    s3_server: str, bucket: Bucket
) -> None:
    others = ["phone/My notes", f"phone2/{CHUNK}"]
    for key in (*others, f"phone/{CHUNK}"):
        bucket.client.put_object(Bucket=bucket.name, Key=key, Body=b"1")
    with s3_storage_at(s3_server, f"{bucket.name}/phone") as storage:
        storage.erase("")
    assert sorted(bucket.versions()) == others


def test_versions_on_several_pages_are_all_erased(
    s3_server: str, bucket: Bucket, versioned: Storage
) -> None:
    def short_page(exchange: Exchange) -> None:
        exchange.handler.path += "&max-keys=2"
        exchange.send(exchange.forward())

    with proxied(s3_server) as proxy, s3_storage_at(proxy.address, bucket.name) as storage:
        rule = proxy.on("GET", short_page, within="versions")
        assert storage.erase(f"{FOLDER}/").held == ""
    assert rule.hits > 1
    assert bucket.versions() == ["qv1-0000/chunks/ab/1"]


def test_a_lock_is_reported_whatever_its_status(
    s3_server: str, bucket: Bucket, versioned: Storage
) -> None:
    locked = b"<Error><Code>InvalidRequest</Code><Message>WORM protected</Message></Error>"
    with proxied(s3_server) as proxy, s3_storage_at(proxy.address, bucket.name) as storage:
        proxy.on("POST", answers(501))
        proxy.on("DELETE", answers(400, locked), within="versionId", times=1)
        assert "keeps 1 older version" in storage.erase(f"{FOLDER}/").held
