"""Single requests to one bucket, without retries. They raise botocore's exceptions.

botocore finds the credentials, signs the requests, and follows a bucket to its region. Each thread
makes its own requests with the one client, which is thread-safe once it exists.
"""

from __future__ import annotations

import contextlib
import functools
import gzip
import os
import threading
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec
from botocore import UNSIGNED
from botocore.credentials import RefreshableCredentials
from botocore.exceptions import ClientError
from botocore.loaders import JSONFileLoader, Loader
from botocore.session import Session
from botocore.utils import parse_timestamp
from urllib3.exceptions import SSLError

from quorumvault.storage.failures import classify
from quorumvault.storage.s3.transport import Pools
from quorumvault.storage.time_limits import run_within
from quorumvault.storage.transfers import MemoryFile

if TYPE_CHECKING:
    from collections.abc import Iterator

    from botocore.client import BaseClient

    from quorumvault.storage.s3.settings import Settings


class _Login(NamedTuple):
    client: BaseClient
    pools: Pools
    expiring: RefreshableCredentials | None


class Bucket:
    """A bucket. Credentials are looked up at the first request; safe to share among threads."""

    def __init__(self, name: str, settings: Settings) -> None:
        self._name = name
        self._settings = settings
        self._lock = threading.Lock()
        self._logins: dict[int, _Login] = {}
        """The clients by process id, because a forked process must not use the connections of its
        parent."""

    def request(self, operation: str, **parameters: object) -> dict[str, Any]:
        """Call one of botocore's methods, such as `head_object`."""
        client = self._client()
        model = client.meta.service_model.operation_model(
            client.meta.method_to_api_mapping[operation]
        )
        further = {
            name: value
            for name, value in self._settings.parameters.items()
            if name in model.input_shape.members
        }
        with _credentials_must_exist(model.name):
            answer: dict[str, Any] = getattr(client, operation)(
                **further | parameters, Bucket=self._name
            )
        return answer

    def read(self, key: str, start: int, end: int) -> bytes:
        """Read a range of bytes, and nothing of what a provider sends beyond it."""
        body = self.request("get_object", Key=key, Range=f"bytes={start}-{end - 1}")["Body"]
        parts, left = [], end - start
        try:
            # botocore notices that a body was cut off only at a read that returns nothing.
            while left and (part := body.read(left)):
                parts.append(part)
                left -= len(part)
        except SSLError as error:  # botocore translates all other errors of urllib3
            raise ConnectionError from error
        finally:
            body.close()
        return b"".join(parts)

    def close(self) -> None:
        """Close the connections."""
        if login := self._logins.get(os.getpid()):
            login.pools.close()

    def _client(self) -> BaseClient:
        """Return the client, with valid credentials.

        They are fetched under a time limit, because botocore would wait for them for ever.
        """
        login = self._logins.get(os.getpid())
        if login and not (login.expiring and login.expiring.refresh_needed()):
            return login.client
        try:
            with _credentials_must_exist(""):
                return run_within(self._settings.idle_s, self._log_in)
        except TimeoutError:
            raise ConnectionError("the source of the AWS credentials did not answer") from None

    def _log_in(self) -> BaseClient:
        with self._lock:
            if os.getpid() not in self._logins:
                self._logins[os.getpid()] = _new_login(self._settings)
        login = self._logins[os.getpid()]
        if login.expiring:
            login.expiring.get_frozen_credentials()  # renews them if that is due
        return login.client


class Upload(MemoryFile):
    """The body of an upload, as a file that botocore reads without a copy.

    Attributes:
        asks_first: the request waits for "100 Continue" before it sends the body.

    """

    def __init__(self, data: bytes | bytearray | memoryview, *, asks_first: bool) -> None:
        super().__init__(data)
        self.asks_first = asks_first


@contextlib.contextmanager
def _credentials_must_exist(operation: str) -> Iterator[None]:
    """Keep a missing source of credentials from passing for a missing object or an empty folder.

    `operation` is S3's own request, such as "HeadObject". botocore may make others to sign it.
    """
    try:
        yield
    except FileNotFoundError as error:
        raise PermissionError(f"the AWS configuration names a missing file: {error}") from None
    except ClientError as error:
        if error.operation_name != operation and classify(error).kind == "missing":
            raise PermissionError(f"no AWS credentials were issued: {error}") from None
        raise


def _new_login(settings: Settings) -> _Login:
    session = Session(profile=settings.profile)
    session.register_component("data_loader", _loader())
    session.get_component("response_parser_factory").set_parser_defaults(timestamp_parser=_time)
    # Some releases of botocore verify no certificate if a variable for the CA file is empty.
    authorities = session.get_config_variable("ca_bundle") or os.getenv("REQUESTS_CA_BUNDLE")
    session.set_config_variable("ca_bundle", authorities or True)
    client = session.create_client("s3", **settings.client)
    client.meta.events.register_last("before-call.s3", _prepare_upload)
    is_anonymous = client.meta.config.signature_version is UNSIGNED
    has_keys = settings.client.get("aws_access_key_id") is not None
    credentials = None if is_anonymous or has_keys else session.get_credentials()
    expiring = credentials if isinstance(credentials, RefreshableCredentials) else None
    return _Login(client, Pools(client, settings.idle_s), expiring)


def _prepare_upload(params: dict[str, Any], context: dict[str, Any], **_: object) -> None:
    """Send the checksum as a header, and wait for "100 Continue" only if the upload asks for it.

    Over HTTPS, botocore would append the checksum to a chunked body, which rclone and other servers
    refuse. It can't be left out, because a bucket with an object lock requires it. With the header,
    botocore signs the body only over plain HTTP, so TLS saves the SHA-256 of each upload.
    """
    if not isinstance(params["body"], Upload):
        return
    if checksum := context.get("checksum", {}).get("request_algorithm"):
        checksum["in"] = "header"
    if not params["body"].asks_first:
        params["headers"].pop("Expect", None)


def _time(value: object) -> datetime:
    """Parse a time. botocore's own parser would take most of the time of a listing."""
    if isinstance(value, str) and value[10:11] == "T" and value.endswith("Z"):
        return datetime.fromisoformat(value)
    return parse_timestamp(value)


class _Tables(JSONFileLoader):
    def load_file(self, file_path: str) -> Any:
        """Load one of botocore's JSON data files, much faster than botocore's own loader does."""
        if (plain := Path(f"{file_path}.json")).is_file():
            return msgspec.json.decode(plain.read_bytes())
        if (packed := Path(f"{file_path}.json.gz")).is_file():
            return msgspec.json.decode(gzip.decompress(packed.read_bytes()))
        return None


class _Loader(Loader):
    def list_available_services(self, type_name: str) -> list[str]:
        """List the services from the names in botocore's data folder alone.

        botocore's own method would search the folders of 400 services just to check one name.
        """
        del type_name
        return os.listdir(self.BUILTIN_DATA_PATH)  # noqa: PTH208 - only the names are needed


@functools.cache
def _loader() -> Loader:
    """Return the loader of botocore's data files. All clients share it, so each file loads once."""
    return _Loader(file_loader=_Tables())
