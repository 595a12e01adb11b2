"""What hosted providers are reported to do; all of them are emulated."""

from __future__ import annotations

import pytest
from botocore.exceptions import ClientError
from fsspec import AbstractFileSystem

from quorumvault.backup.errors import StorageDenied, StorageError, StorageFull, StorageUnreachable
from quorumvault.backup.storage import Storage, connect
from quorumvault.backup.storage.errors import provider_error
from quorumvault.backup.storage.urls import parse_url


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


class WithoutBuckets(AbstractFileSystem):
    def mkdir(self, path, **_):
        pytest.fail(f"gcsfs would create the bucket of {path}")

    def pipe_file(self, path, _value):
        raise FileNotFoundError(path)


@pytest.mark.parametrize("protocol", ["gs", "az"])
def test_a_mistyped_bucket_is_not_created(monkeypatch, protocol):
    monkeypatch.setattr(connect, "require_package", lambda _: None)
    monkeypatch.setattr(connect, "_open_url", lambda *_: (WithoutBuckets(), "bakcups/phone"))
    with pytest.raises(StorageError, match="bucket that does not exist"):
        Storage(f"{protocol}://bakcups/phone").put("folder/name", b"")
