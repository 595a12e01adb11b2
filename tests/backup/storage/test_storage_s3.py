"""What is special about S3: its options and credentials, the form of uploads, and HTTPS."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import math
import os
import shlex
import socket
import ssl
import subprocess
import sys
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from botocore.httpsession import URLLib3Session

from quorumvault.backup.errors import NotThere, StorageDenied, StorageError, StorageUnreachable
from quorumvault.storage.client import Storage
from tests.support.backup.real_servers import running
from tests.support.backup.slow_link import Link
from tests.support.backup.storage_servers import (
    QUICK,
    S3_KEY,
    answers,
    loses_answer,
    proxied,
    s3_backend,
    s3_options,
    s3_storage_at,
)

NAME = "qv1-00ff/chunks/ab/abcdef"
DATA = os.urandom(300_000)
ERROR = "<Error><Code>{}</Code><Message>No.</Message></Error>"


@pytest.fixture(autouse=True)
def aws_files(tmp_path, monkeypatch):
    """Hide this machine's AWS configuration. Returns a function that writes another one."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    (tmp_path / ".aws").mkdir()
    return (tmp_path / ".aws/config").write_text


@pytest.fixture
def sent(monkeypatch):
    """The method and the headers of each request, as botocore sends them."""
    requests, send = [], URLLib3Session.send

    def record(session, request):
        headers = {
            name.lower(): value.decode() if isinstance(value, bytes) else value
            for name, value in request.headers.items()
        }
        requests.append({"method": request.method, "url": request.url, **headers})
        return send(session, request)

    monkeypatch.setattr(URLLib3Session, "send", record)
    return requests


@pytest.fixture
def proxy(s3_server):
    with proxied(s3_server) as proxy:
        yield proxy


@pytest.fixture(scope="module")
def https():
    with running("rclone_s3_tls") as server:
        yield server


def put_and_get(options, url="s3://phones/one", retries=QUICK):
    with Storage(url, options, retries=retries) as storage:
        storage.put(NAME, DATA)
        assert storage.get(NAME, len(DATA)) == DATA


def crc32(data):
    return base64.b64encode(zlib.crc32(data).to_bytes(4)).decode()


# ---------------------------------------------------------------- uploads


@pytest.mark.slow
def test_rclone_takes_uploads_over_https_without_an_option(https, monkeypatch):
    monkeypatch.setattr("quorumvault.storage.transfers.MAX_SINGLE_BYTES", 1 << 20)
    large = os.urandom(9 << 20)
    with https.storage("default") as storage:
        storage.put(NAME, DATA)
        assert storage.get(NAME, len(DATA)) == DATA
        storage.put_file(NAME, io.BytesIO(large), len(large))
        assert storage.get(NAME, len(large)) == large


@pytest.mark.slow
def test_an_upload_over_https_has_the_checksum_that_a_locked_bucket_needs_and_no_other(https, sent):
    put_and_get(https.location("")[1])
    assert sent[0]["x-amz-checksum-crc32"] == crc32(DATA)
    assert sent[0]["x-amz-content-sha256"] == "UNSIGNED-PAYLOAD"


def test_an_upload_over_plain_http_is_signed_with_its_body(s3_server, sent):
    put_and_get(s3_options(s3_server))
    assert sent[0]["x-amz-checksum-crc32"] == crc32(DATA)
    assert sent[0]["x-amz-content-sha256"] == hashlib.sha256(DATA).hexdigest()


def test_only_a_repeated_upload_waits_for_the_servers_consent(proxy, sent):
    proxy.on("PUT", loses_answer, times=1)
    put_and_get(s3_options(proxy.address))
    assert [each.get("expect") for each in sent[:2]] == [None, "100-continue"]


@pytest.mark.slow
def test_a_server_that_refuses_a_large_upload_at_once_is_understood(https):
    url, options = https.location("refused")
    with (
        Storage(url, options | {"secret": "wrong"}, retries=QUICK) as storage,
        pytest.raises(StorageDenied, match="SignatureDoesNotMatch"),
    ):
        storage.put(NAME, bytes(30 << 20))


def test_an_upload_that_the_server_found_too_slow_is_repeated(proxy):
    rule = proxy.on("PUT", answers(400, ERROR.format("RequestTimeout").encode()), times=1)
    put_and_get(s3_options(proxy.address))
    assert rule.hits == 1


def test_an_upload_follows_its_bucket_to_another_region(proxy, sent):
    moved = b"<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-3</Region></Error>"
    proxy.on("PUT", answers(400, moved), times=1)
    put_and_get(s3_options(proxy.address))
    assert ["/eu-west-3/" in each["authorization"] for each in sent] == [False, True, True]


@pytest.mark.slow
@pytest.mark.parametrize("further", [{}, {"ChecksumAlgorithm": "SHA256"}])
def test_parts_have_one_size_and_a_failed_upload_leaves_none(proxy, sent, monkeypatch, further):
    monkeypatch.setattr("quorumvault.storage.transfers.MAX_SINGLE_BYTES", 1 << 20)
    monkeypatch.setattr("quorumvault.storage.transfers.PART_BYTES", 5 << 20)
    data = os.urandom(11 << 20)
    proxy.on("PUT", answers(500), within="partNumber=2", times=1)
    options = s3_options(proxy.address) | {"s3_additional_kwargs": further}
    with Storage("s3://phones/parts", options, retries=QUICK) as storage:
        storage.put_file(NAME, io.BytesIO(data), len(data))
        assert storage.get(NAME, len(data)) == data
    sizes = [int(each["content-length"]) >> 20 for each in sent if each["method"] == "PUT"]
    assert sizes == [5, 5, 5, 5, 1]
    assert proxy.asked("DELETE", "uploadId") == 1
    assert not s3_backend().buckets["phones"].multiparts


# ---------------------------------------------------------------- answers


@pytest.mark.parametrize("rest", [answers(404), answers(500)], ids=["missing", "failed"])
def test_a_listing_that_breaks_off_is_not_taken_for_complete(proxy, rest):
    first = "<IsTruncated>true</IsTruncated><NextContinuationToken>a</NextContinuationToken>"
    proxy.on("GET", rest, within="continuation-token")
    proxy.on("GET", answers(200, f"<ListBucketResult>{first}</ListBucketResult>".encode()))
    with s3_storage_at(proxy.address, "phones") as storage, pytest.raises(StorageUnreachable):
        list(storage.list(""))


def test_a_listing_without_a_next_page_is_not_taken_for_complete(proxy):
    page = b"<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"
    proxy.on("GET", answers(200, page))
    with (
        s3_storage_at(proxy.address, "phones") as storage,
        pytest.raises(StorageError, match="listing is incomplete"),
    ):
        list(storage.list(""))


@pytest.mark.parametrize("page", [b"", b"<html><body>Back soon</body></html>"])
def test_a_web_page_is_not_taken_for_an_empty_listing(proxy, page):
    with s3_storage_at(proxy.address, "phones/one") as storage:
        proxy.on("GET", answers(200, page), within="versions", times=1)
        assert "not an S3 listing" in storage.erase("qv1-00ff/").held
        proxy.on("GET", answers(200, page))
        with pytest.raises(StorageError, match="not an S3 listing"):
            list(storage.list(""))


def test_a_missing_object_takes_one_request(proxy):
    with s3_storage_at(proxy.address, "phones/one") as storage:
        assert storage.size(NAME) is None
    assert [method for method, _ in proxy.seen] == ["HEAD"]


def test_a_refused_check_names_the_cause_that_only_a_get_reveals(proxy):
    for method in ("HEAD", "GET"):
        proxy.on(method, answers(400, ERROR.format("ExpiredToken").encode()))
    with (
        s3_storage_at(proxy.address, "phones/one") as storage,
        pytest.raises(StorageDenied, match="ExpiredToken"),
    ):
        storage.size("name")


def test_a_failed_request_is_repeated_on_an_open_connection_if_the_server_admits_no_more(proxy):
    both = threading.Barrier(2, timeout=20)

    def meet(exchange):
        both.wait()
        exchange.send(exchange.forward())

    proxy.on("PUT", meet, times=2)
    proxy.on("GET", loses_answer, times=1)
    with (
        Link(int(proxy.address.rpartition(":")[2])) as link,
        s3_storage_at(f"http://{link.address}", "phones/limit") as storage,
        ThreadPoolExecutor(2) as threads,
    ):
        link.max_dials = 2
        list(threads.map(storage.put, ["first", "second"], [b"1", b"2"]))
        assert storage.get("first", 1) == b"1"


def test_a_refused_connection_is_not_called_a_timeout():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with (
            s3_storage_at(f"http://127.0.0.1:{unused.getsockname()[1]}", "phones") as storage,
            pytest.raises(StorageUnreachable, match="Connection refused"),
        ):
            storage.get("name", 1)


# ---------------------------------------------------------------- options


def test_the_options_of_the_manual_take_effect(s3_server, sent):
    options = {
        "client_kwargs": {"region_name": "eu-central-1"},
        "config_kwargs": {"request_checksum_calculation": "when_required"},
    }
    put_and_get(s3_options(s3_server) | options)
    assert f"{S3_KEY}/" in sent[0]["authorization"]
    assert "/eu-central-1/s3/" in sent[0]["authorization"]
    assert not any("checksum" in name for name in sent[0])


def test_further_options_of_a_saved_profile_take_effect(s3_server, sent):
    options = {
        "username": "HERKEY",
        "password": "her-secret",
        "token": "her-token",
        "use_ssl": "no",
        "requester_pays": "yes",
        "client_kwargs": {"endpoint_url": s3_server},
        "config_kwargs": {"user_agent_extra": "hers", "connector_args": {}, "read_timeout": None},
        "s3_additional_kwargs": {"StorageClass": "STANDARD_IA"},
        "fixed_upload_size": True,
        "version_aware": True,
        "max_concurrency": 1,
        "session": None,
    }
    put_and_get(options, "s3a://phones/one/")
    assert [each.get("x-amz-storage-class") for each in sent] == ["STANDARD_IA", None]
    for each in sent:
        assert each["url"] == f"{s3_server}/phones/one/{NAME}"
        assert "HERKEY/" in each["authorization"]
        assert each["user-agent"].endswith("hers")
        assert each["x-amz-security-token"] == "her-token"
        assert each["x-amz-request-payer"] == "requester"


@pytest.mark.parametrize(
    "bucket",
    [
        "arn:aws:s3:eu-central-1:123456789012:accesspoint/mine",
        "arn:aws:s3:eu-central-1:123456789012:accesspoint:mine",
        "arn:aws:s3-outposts:eu-central-1:123456789012:outpost/op-01/accesspoint/mine",
    ],
)
def test_an_access_point_may_take_the_place_of_the_bucket(monkeypatch, bucket):
    asked = []

    def refuse(_session, request):
        asked.append(request.url)
        raise PermissionError

    monkeypatch.setattr(URLLib3Session, "send", refuse)
    with (
        Storage(f"s3://{bucket}/phone", s3_options("http://localhost"), retries=QUICK) as storage,
        pytest.raises(StorageDenied),
    ):
        storage.size("name")
    assert "://mine-123456789012." in asked[0]
    assert asked[0].endswith("localhost/phone/name")


def test_anonymous_requests_are_not_signed(s3_server, sent):
    with Storage("s3://phones/one", s3_options(s3_server) | {"anon": "yes"}) as storage:
        assert storage.size(NAME) is None
    assert "authorization" not in sent[0]


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"endpoint": "http://127.0.0.1"}, "no option endpoint;"),
        ({"endpoint_url": ""}, "endpoint_url is empty"),
        ({"client_kwargs": {"verify": ""}}, "verify is empty"),
        ({"key": "a", "username": "b"}, "either key or username"),
        ({"client_kwargs": "region"}, "client_kwargs must be a JSON object"),
        ({"config_kwargs": {"colour": 1}}, "colour"),
        ({"config_kwargs": {"retries": {"mode": 1}}}, "mode"),
    ],
)
def test_a_wrong_option_is_named(options, cause):
    with pytest.raises(StorageError, match=f"can't be used with these options: .*{cause}"):
        Storage("s3://phones/one", options)


PUT = """
import json, sys
from quorumvault.storage.client import Storage
with Storage("s3://phones/program", json.loads(sys.argv[1])) as storage:
    storage.put("name", b"1")
print(*sorted({"aiohttp", "asyncio", "fsspec"} & sys.modules.keys()))
"""


def put_in_a_program(options) -> str:
    """Returns the slow imports of the program."""
    command = [sys.executable, "-c", PUT, json.dumps(options)]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


@pytest.mark.slow
def test_s3_needs_none_of_the_packages_that_load_slowly(s3_server):
    assert put_in_a_program(s3_options(s3_server)) == ""


@pytest.mark.slow
@pytest.mark.parametrize("source", ["variable", "file"])
def test_the_configuration_of_fsspec_applies(proxy, s3_server, tmp_path, monkeypatch, source):
    monkeypatch.setenv("AWS_ENDPOINT_URL", s3_server)  # a failure must not lead to AWS
    if source == "variable":
        monkeypatch.setenv("FSSPEC_S3_ENDPOINT_URL", proxy.address)
    else:
        (tmp_path / ".config/fsspec").mkdir(parents=True)
        (tmp_path / ".config/fsspec/a.ini").write_text(f"[s3]\nendpoint_url={proxy.address}")
    put_in_a_program({"key": "k", "secret": "s"})
    assert proxy.asked("PUT") == 1


# ---------------------------------------------------------------- credentials


def test_a_profile_gives_the_keys_the_region_and_the_server(
    s3_server, aws_files, monkeypatch, sent
):
    monkeypatch.setenv("AWS_ENDPOINT_URL", s3_server)
    aws_files(
        "[profile nas]\naws_access_key_id=NASKEY\naws_secret_access_key=s\nregion=eu-north-1\n"
    )
    put_and_get({"profile": "nas"})
    assert "NASKEY/" in sent[0]["authorization"]
    assert "/eu-north-1/s3/" in sent[0]["authorization"]


@pytest.mark.slow
def test_expiring_credentials_are_renewed(s3_server, aws_files, tmp_path, sent):
    def issue(key):
        expiry = f"{datetime.now(UTC) + timedelta(minutes=1):%Y-%m-%dT%H:%M:%SZ}"
        keys = {"Version": 1, "AccessKeyId": key, "SecretAccessKey": "s", "Expiration": expiry}
        (tmp_path / "keys").write_text(json.dumps(keys))

    aws_files(f"[default]\ncredential_process=cat {shlex.quote(str(tmp_path / 'keys'))}")
    with Storage("s3://phones/one", {"endpoint_url": s3_server}) as storage:
        for key in ("FIRST", "SECOND"):
            issue(key)
            storage.size(NAME)
            assert f"={key}/" in sent[-1]["authorization"]


@pytest.mark.parametrize(
    ("configuration", "options", "cause"),
    [
        ("", {}, "Unable to locate credentials"),
        ("", {"profile": "abc"}, "could not be found"),
        ("[default]\ncredential_process=/absent/program", {}, "missing file.*/absent/program"),
    ],
    ids=["none", "no such profile", "no such program"],
)
def test_missing_credentials_are_not_taken_for_an_empty_storage(
    s3_server, aws_files, configuration, options, cause
):
    aws_files(configuration)
    with (
        Storage("s3://phones/one", {"endpoint_url": s3_server, **options}) as storage,
        pytest.raises(StorageDenied, match=cause),
    ):
        list(storage.list(""))


def test_a_missing_source_of_credentials_is_not_taken_for_an_empty_storage(
    proxy, aws_files, monkeypatch
):
    monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.address)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "eu-north-1")
    aws_files(
        "[default]\nrole_arn=arn:aws:iam::123456789012:role/backup\nsource_profile=keys\n"
        "[profile keys]\naws_access_key_id=k\naws_secret_access_key=s\n"
    )
    proxy.on(
        "POST", answers(404, f"<ErrorResponse>{ERROR.format('Gone')}</ErrorResponse>".encode())
    )
    with Storage("s3://phones/one", retries=QUICK) as storage:
        for call in (lambda: list(storage.list("")), lambda: storage.size(NAME)):
            with pytest.raises(StorageDenied, match="AssumeRole"):
                call()


@pytest.mark.slow
def test_a_program_that_gives_no_credentials_is_not_awaited_forever(s3_server, aws_files, tmp_path):
    os.mkfifo(pipe := tmp_path / "keys")
    aws_files(f"[default]\ncredential_process=cat {shlex.quote(str(pipe))}")
    policy = replace(QUICK, call_s=0.2, tries=1)
    with Storage("s3://phones/one", {"endpoint_url": s3_server}, retries=policy) as storage:
        with pytest.raises(StorageUnreachable, match="AWS credentials did not answer"):
            storage.size("name")
        pipe.write_text("{}")  # ends the program


# ---------------------------------------------------------------- connections


@pytest.mark.slow
def test_threads_share_their_connections_and_load_the_authorities_once(https, monkeypatch):
    loads, load = [], ssl.SSLContext.load_verify_locations
    monkeypatch.setattr(
        ssl.SSLContext, "load_verify_locations", lambda *given: loads.append(load(*given))
    )
    connections, connect = [], socket.socket.connect
    monkeypatch.setattr(
        socket.socket, "connect", lambda *given: connections.append(connect(*given))
    )
    monkeypatch.setattr("quorumvault.storage.s3.transport.KEEP_ALIVE_S", math.inf)
    together = threading.Barrier(24)

    def put_and_read(number):
        together.wait(60)
        storage.put(str(number), b"%d" % number)
        return int(storage.get(str(number), 9))

    with https.storage("threads") as storage, ThreadPoolExecutor(24) as threads:
        assert list(threads.map(put_and_read, range(96))) == list(range(96))
    assert (len(loads), 1 < len(connections) <= 24) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["another authority", "another name", "no file"])
def test_a_server_that_cannot_be_verified_gets_no_request(https, fault):
    url, options = https.location("unverified")
    cause = "certificate is not trusted"
    if fault == "another authority":
        del options["client_kwargs"]
    elif fault == "another name":
        options["endpoint_url"] = f"https://localhost:{https.port}"
    else:
        options["client_kwargs"], cause = {"verify": "/no"}, "can't read the CA file /no"
    with pytest.raises(StorageUnreachable, match=cause):
        put_and_get(options, url)
    assert not (https.data / "phones/unverified").exists()


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"])
def test_an_empty_variable_leaves_the_check_of_the_certificate_on(https, monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    url, options = https.location("unverified")
    del options["client_kwargs"]
    with pytest.raises(StorageUnreachable, match="certificate is not trusted"):
        put_and_get(options, url)


@pytest.mark.slow
def test_the_check_of_the_certificate_can_be_turned_off_without_warnings(https):
    url, options = https.location("trusting")
    put_and_get(options | {"client_kwargs": {"verify": False}}, url)


@pytest.mark.slow
def test_a_forked_process_does_not_use_the_connections_of_its_parent(https, monkeypatch):
    with Link(https.port) as link, https.storage("forked", link.port) as storage:
        with pytest.raises(NotThere):
            storage.get(NAME, 1)
        first = link.sockets.copy()
        with monkeypatch.context() as child:
            child.setattr(os, "getpid", lambda: -1)
            assert storage.size(NAME) is None
            assert first < link.sockets
            storage.close()


@pytest.mark.slow
def test_a_connection_that_a_router_may_have_forgotten_is_not_used_again(https, monkeypatch):
    with Link(https.port) as link, https.storage("paused", link.port) as storage:
        storage.size(NAME)
        first = link.sockets.copy()
        storage.size(NAME)
        assert link.sockets == first
        monkeypatch.setattr("quorumvault.storage.s3.transport.KEEP_ALIVE_S", 0)
        storage.size(NAME)
        assert link.sockets - first


UNDER_GEVENT = """
import json, os, sys
from gevent import monkey
monkey.patch_all(**json.loads(sys.argv[1]))
from quorumvault.storage.calls import RetryPolicy
from quorumvault.storage.client import Storage
from quorumvault.storage.executor import ThreadExecutor

data, names = os.urandom(2 << 20), "abcdefgh"
with Storage(*json.loads(sys.argv[2]), retries=RetryPolicy(tries=1)) as storage:
    for _ in range(2):
        with ThreadExecutor(4) as threads:
            list(threads.map(lambda name: storage.put(name, data), names))
            print(all(threads.map(lambda name: storage.get(name, len(data)) == data, names)))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "patch", [{}, {"thread": False, "queue": False}], ids=["greenlets", "real threads"]
)
def test_requests_run_together_under_gevent(https, patch):
    arguments = map(json.dumps, (patch, https.location("gevent")))
    command = [sys.executable, "-c", UNDER_GEVENT, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.stdout.split(), done.stderr) == (["True", "True"], "")


@pytest.mark.slow
def test_an_upload_may_pause_for_longer_than_a_connection_may_take(s3_server):
    with Link(int(s3_server.rpartition(":")[2])) as link:
        link.up.after(100_000, lambda: link.stall(1.5))
        options = s3_options(f"http://127.0.0.1:{link.port}")
        options["config_kwargs"] = {"connect_timeout": 0.5}
        with Storage("s3://phones/one", options, retries=replace(QUICK, tries=1)) as storage:
            storage.put(NAME, bytes(2 << 20))
        assert not link.up.faults
