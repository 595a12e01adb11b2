"""Apps that replace or patch TLS: the vault is reached, and no other server gets a request."""

from __future__ import annotations

import ast
import os
import ssl
import subprocess
import sys
from pathlib import Path

import aiohttp
import pytest
import truststore

from quorumvault import errors
from quorumvault.backup.errors import StorageError
from quorumvault.events import EventReader
from quorumvault.storage.client import Storage
from quorumvault_admin import https
from quorumvault_engines.tls import trusting
from tests.support import PACKAGES
from tests.support.sdk.served_vault import Served, open_vault

PATCHES = {
    "truststore": "import truststore; truststore.inject_into_ssl()",
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "the system's authorities in every context": """
import ssl
wrap = ssl.SSLContext.wrap_bio
def wrap_bio(context, *arguments, **options):
    context.load_default_certs()
    return wrap(context, *arguments, **options)
ssl.SSLContext.wrap_bio = wrap_bio
""",
}
IMPORT = """
from quorumvault import Vault, errors
from quorumvault._io.runner import Runner
import time
skipped_s, wait = 0, Runner._wait
async def skip_a_pause(runner, seconds):
    global skipped_s
    skipped_s += 0 if runner._running else seconds
    await wait(runner, seconds if runner._running else 0)
Runner._wait, Runner._now = skip_a_pause, lambda _: time.monotonic() + skipped_s
"""
OPEN = """
vault, impostor = (
    Vault(urls, ca_file=CA, token="t", state_file=None, hazmat_identity_ksf=True)
    for urls in (VAULT, IMPOSTOR)
)
"""
CALL = """
try:
    impostor.status()
except errors.Unavailable as error:
    print(error.obstacle)
print(vault.register("right").backup_key == vault.recover("right"))
"""


@pytest.fixture
def impostor(served, tmp_path):
    """Has the names of the vault's nodes under another authority, as an inspecting proxy has."""
    (tmp_path / "impostor").mkdir()
    made = Served(served.vault, tmp_path / "impostor")
    made.start()
    yield made
    made.stop()


def run(steps, served, impostor) -> str:
    """Run a program on a system that trusts the impostor's authority."""
    names = {
        "CA": str(served.ca),
        "VAULT": list(served.urls.values()),
        "IMPOSTOR": list(impostor.urls.values()),
    }
    done = subprocess.run(
        [sys.executable, "-c", "\n".join([f"globals().update({names})", *steps])],
        env=os.environ | {"SSL_CERT_FILE": str(impostor.ca)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert impostor.tokens == []
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("moment", range(3), ids=["first", "after the import", "before the call"])
@pytest.mark.parametrize("patch", PATCHES)
def test_a_call_reaches_the_vault_and_nobody_else(served, impostor, patch, moment):
    steps = [IMPORT, OPEN, CALL]
    steps.insert(moment, PATCHES[patch])
    assert run(steps, served, impostor).split() == ["certificate", "True"]


@pytest.mark.slow
@pytest.mark.parametrize("moment", [0, 1], ids=["first", "before the request"])
def test_the_contexts_of_operators_and_nodes_trust_only_their_authority(served, impostor, moment):
    make = """
from pathlib import Path
from cluster.transport.certificates import client_context
from quorumvault_admin import https
from quorumvault_engines.tls import trusting
contexts = client_context(Path(CA)), trusting(Path(CA).read_text())
"""
    ask = """
for context in contexts:
    answers = https.get_all(context, [IMPOSTOR[0] + "/v1/info", VAULT[0] + "/v1/info"])
    print(*(type(each).__name__ for each in answers))
"""
    steps = [make, ask]
    steps.insert(moment, PATCHES["truststore"])
    assert run(steps, served, impostor).split() == ["TlsRefused", "HttpResponse"] * 2


def test_an_event_reader_is_not_told_to_try_an_impostor_again(served, impostor):
    with (
        EventReader(list(impostor.urls.values()), ca_file=served.ca, token="t") as reader,
        pytest.raises(errors.Unavailable) as caught,
    ):
        reader.read()
    assert "try again" not in str(caught.value).lower()
    assert (caught.value.obstacle, impostor.tokens) == ("certificate", [])


@pytest.mark.slow
def test_an_aiohttp_that_refuses_every_context_is_named_as_the_cause(served, impostor):
    call = """
truststore.extract_from_ssl()
try:
    vault.status()
except errors.VaultError as error:
    print(error)
"""
    said = run([PATCHES["truststore"], IMPORT, OPEN, call], served, impostor)
    assert said.startswith("aiohttp was imported while ssl.SSLContext was replaced")


@pytest.mark.slow
def test_an_s3_storage_stays_verified_when_ssl_is_patched_later(impostor, served, monkeypatch):
    monkeypatch.setenv("AWS_CA_BUNDLE", str(served.ca))
    options = {"endpoint_url": impostor.urls[1], "key": "k", "secret": "s"}
    with Storage("s3://bucket/x", options) as storage:
        with pytest.raises(StorageError, match="certificate is not trusted"):
            storage.get("name", 1)
        monkeypatch.setattr(ssl, "SSLContext", truststore.SSLContext)
        with pytest.raises(StorageError) as caught:
            storage.get("name", 1)
    assert impostor.tokens == []
    assert "the app has patched ssl" in str(caught.value)
    assert "Try again" not in str(caught.value)


@pytest.mark.slow
@pytest.mark.parametrize("patch", ["truststore", "gevent"])
def test_an_s3_storage_names_a_patch_that_came_after_its_package(served, impostor, patch):
    read = """
from quorumvault.storage.client import Storage
options = {"endpoint_url": IMPOSTOR[0], "key": "k", "secret": "s"}
try:
    Storage("s3://bucket/x", options).get("name", 1)
except Exception as error:
    print(type(error).__name__, error)
"""
    said = run(["import botocore.session", PATCHES[patch], read], served, impostor)
    assert said.startswith("StorageError s3://bucket/x failed to read name: the app has patched")
    assert "Try again" not in said


@pytest.fixture(params=["verifies nothing", "trusts the impostor", "uses no TLS"])
def patched_aiohttp(request, monkeypatch, impostor):
    """Makes aiohttp ignore the context that it is given."""
    context = trusting(impostor.ca.read_text())
    if request.param == "verifies nothing":
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    chosen = None if request.param == "uses no TLS" else context
    monkeypatch.setattr(aiohttp.TCPConnector, "_get_ssl_context", lambda *_: chosen)


@pytest.mark.usefixtures("patched_aiohttp")
def test_the_sdk_writes_nothing_to_a_connection_that_it_has_not_checked(served, impostor):
    with (
        open_vault(impostor, ca_file=served.ca) as vault,
        pytest.raises(errors.VaultError, match="without the SDK's check") as caught,
    ):
        vault.recover("right")
    assert (impostor.tokens, caught.value.charged) == ([], "no")


@pytest.mark.usefixtures("patched_aiohttp")
def test_the_operators_library_checks_the_certificate_despite_such_a_patch(served, impostor):
    (answer,) = https.get_all(trusting(served.ca.read_text()), [impostor.urls[1] + "/v1/info"])
    assert impostor.tokens == []
    assert "CERTIFICATE_VERIFY_FAILED" in answer.reason


@pytest.mark.slow
def test_only_one_module_makes_the_contexts_for_the_vault():
    top = Path(__file__).parents[2]
    makers = {
        path.relative_to(top).as_posix()
        for package in set(PACKAGES) - {"quorumvault_engines"}
        for path in (top / package).rglob("*.py")
        if "import ssl" in (text := path.read_text()) or "from ssl" in text
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Call)
        and ast.unparse(node.func).endswith(("SSLContext", "create_default_context"))
    }
    assert makers == {
        "quorumvault/storage/drive/transport.py",  # trusts what the app trusts
    }
