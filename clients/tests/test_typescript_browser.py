"""The TypeScript package in Chromium, without a bundler."""

from __future__ import annotations

import hashlib
import io
import json
import logging
import uuid
from functools import partial
from http.server import SimpleHTTPRequestHandler

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from clients.tests.support import ROOT, SELECTIONS, check_remote
from quorumvault import Vault
from quorumvault._constants import VERSION
from quorumvault.file_encryption import decrypt_file, encrypt_file
from tests.support.browser_tab import serving
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
log = logging.getLogger(__name__)

PAGE = """<!doctype html>
<meta http-equiv="Content-Security-Policy" content="script-src 'self' 'wasm-unsafe-eval'">
<script type="module" src="page.js"></script>"""
SCRIPT = """
import * as sdk from "./package/dist/browser.js";
const key = Uint8Array.from({ length: 32 }, (_, at) => at);
const names = { appName: "Chat", label: "Backup" };
const addPasskey = async (beside) => [...(await sdk.addPasskey(key, { beside, ...names }))];
const besideDigits = async () => addPasskey({ digits: await sdk.formatDigits(key) });
const usePasskey = async (blob) => [...(await sdk.recoverWithPasskey(new Uint8Array(blob)))];
const failure = (promise) => promise.then(() => null, (error) => error.reason ?? error.name);
Object.assign(window, { sdk, addPasskey, besideDigits, usePasskey, failure });
"""
KEY = list(range(32))
ID_AT = 47


@pytest.fixture(scope="module")
def url(site):
    folder = site.folder / "typescript"
    folder.mkdir()
    (folder / "package").symlink_to(ROOT / "clients/typescript")
    (folder / "index.html").write_text(PAGE)
    (folder / "page.js").write_text(SCRIPT)
    return f"{site.origin}/typescript/"


@pytest.fixture
def page(browser, url):
    """A new device. It accepts the nodes' certificates, as if they were public ones."""
    with browser.new_context(ignore_https_errors=True) as context:
        # A page opens even if its modules fail to load. The log of a failed test shows the cause.
        context.on("console", lambda message: log.warning("%s %s", message.text, message.location))
        context.on("weberror", lambda event: log.warning("%s", event.error))
        page = context.new_page()
        page.goto(url)
        yield page


class Authenticator:
    """Chromium's virtual authenticator."""

    def __init__(self, page, *, prf=True, synced=False):
        self._session = page.context.new_cdp_session(page)
        self._session.send("WebAuthn.enable")
        options = {
            "protocol": "ctap2",
            "ctap2Version": "ctap2_1",
            "transport": "internal",
            "hasResidentKey": True,
            "hasUserVerification": True,
            "isUserVerified": True,
            "hasPrf": prf,
            "defaultBackupEligibility": synced,
            "defaultBackupState": synced,
        }
        self._id = self._session.send("WebAuthn.addVirtualAuthenticator", {"options": options})

    def send(self, command, **fields):
        return self._session.send(f"WebAuthn.{command}", self._id | fields)


@pytest.mark.parametrize("only", SELECTIONS)
@pytest.mark.gate
def test_the_package_conforms(page, only):
    program = """async (url) => {
        const { performAll } = await import("./package/test/drivers/conformance.js");
        await performAll(sdk, url, (task) => new sdk.IndexedDbStorage(task.device));
    }"""
    check_remote(lambda url: page.evaluate(program, url), only, tls=False)


def test_the_storage_works_behind_a_proxy_as_in_vue(page):
    assert page.evaluate("new Proxy(new sdk.IndexedDbStorage('alice'), {}).load()") is None


def test_tabs_share_the_state_and_take_turns_until_one_is_closed(page, url):
    other = page.context.new_page()
    other.goto(url)
    other.evaluate("""async () => {
        const storage = new sdk.IndexedDbStorage("alice");
        await storage.tryLock();
        await storage.save("saved");
    }""")
    is_free = """async (name) => {
        const unlock = await new sdk.IndexedDbStorage(name).tryLock();
        await unlock?.();
        return unlock !== null;
    }"""
    load = "(name) => new sdk.IndexedDbStorage(name).load()"
    assert [page.evaluate(is_free, name) for name in ("alice", "bob", "bob")] == [False, True, True]
    assert [page.evaluate(load, name) for name in ("alice", "bob")] == ["saved", None]
    other.close()
    wait_until(lambda: page.evaluate(is_free, "alice"), "the closed tab's lock is free")


def test_a_page_without_https_is_told_so(page, url):
    page.evaluate("delete Navigator.prototype.locks")  # as on a page that is no secure context
    endpoints = [{"url": url.removesuffix("/typescript/"), "node": 1, "seat": 1}]
    connection = {"cluster_id": str(uuid.uuid4()), "endpoints": endpoints}
    options = {"connection": connection, "account": "web", "token": "unused"}
    status = "async (options) => (await sdk.Vault.open(options)).status().catch(String)"
    assert "HTTPS or localhost" in page.evaluate(status, options)


@pytest.mark.parametrize("file", ["quorumvault.wasm", "quorumvault-worker.js"])
@pytest.mark.sample(1)
def test_a_file_that_the_server_lacks_is_named_and_tried_again(page, file):
    check = "sdk.createPasswordCheck('a', new Uint8Array(32)).then((c) => c.length, String)"
    page.context.route(f"**/{file}", lambda route: route.fulfill(status=404))
    assert file in page.evaluate(check)
    page.context.unroute(f"**/{file}")
    assert page.evaluate(check) == 49


@pytest.mark.gate
def test_a_module_of_another_release_in_the_browsers_cache_is_replaced(browser):
    dist = ROOT / "clients/typescript/dist"
    current = (dist / "quorumvault.wasm").read_bytes()
    module = current.replace(VERSION.encode(), b"0" * len(VERSION))

    class Files(SimpleHTTPRequestHandler):
        def do_GET(self):
            if self.path != "/quorumvault.wasm":
                return super().do_GET()
            self.send_response(200)
            self.send_header("Cache-Control", "max-age=86400")
            self.end_headers()
            return self.wfile.write(module)

    use = "import('/browser.js').then((sdk) => sdk.generateBackupKey()).then(() => 'ok', String)"
    with serving(partial(Files, directory=dist)) as origin, browser.new_page() as page:
        page.goto(origin)
        assert f"is not that of release {VERSION}" in page.evaluate(use)
        module = current
        assert page.evaluate(use) == "ok"


def test_a_passkey_beside_a_password_opens_the_key_that_python_recovers(page, vault):
    Authenticator(page)
    options = {"connection": vault.connection, "account": "web", "token": vault.token("web")}
    page.evaluate(f"async () => {{ window.vault = await sdk.Vault.open({json.dumps(options)}) }}")
    assert page.evaluate("failure(addPasskey({ vault }))") == "NotRegisteredError"

    page.evaluate("(key) => vault.register('pässword', { backupKey: new Uint8Array(key) })", KEY)
    assert page.evaluate("usePasskey", page.evaluate("addPasskey({ vault })")) == KEY
    with Vault.from_connection(vault.connection_file, "web", state_file=None) as python:
        assert list(python.recover("pässword")) == KEY
    page.evaluate("vault.delete()")
    assert page.evaluate("vault.status()")["state"] == "none"


def test_no_passkey_is_made_without_another_way_in(page):
    authenticator = Authenticator(page)
    assert page.evaluate("sdk.passkeysAvailable()")
    assert page.evaluate("failure(addPasskey())") == "TypeError"
    assert page.evaluate("failure(addPasskey({ digits: '0'.repeat(64) }))") == "MistypedDigitsError"
    assert authenticator.send("getCredentials")["credentials"] == []


def test_a_second_passkey_leaves_the_first_and_a_deleted_one_is_reported(page):
    authenticator = Authenticator(page)
    blobs = [page.evaluate("besideDigits()") for _ in range(2)]
    page.reload()
    assert [page.evaluate("usePasskey", blob) for blob in blobs] == [KEY, KEY]
    authenticator.send("clearCredentials")
    assert page.evaluate("(blob) => failure(usePasskey(blob))", blobs[0]) == "declined"


@pytest.mark.parametrize(("synced", "expected"), [(True, "synced"), (False, "device-bound")])
def test_a_new_passkey_is_tried_and_says_whether_it_outlives_its_device(page, synced, expected):
    authenticator = Authenticator(page, synced=synced)
    durability = """async (bytes) => {
        const key = new Uint8Array(bytes);
        const beside = { digits: await sdk.formatDigits(key) };
        return (await sdk.createPasskey(key, { beside, appName: "Chat", label: "B" })).durability;
    }"""
    assert page.evaluate(durability, KEY) == expected
    assert authenticator.send("getCredentials")["credentials"][0]["signCount"] == 2


def test_an_authenticator_without_prf_is_refused_and_keeps_no_useless_passkey(page):
    authenticator = Authenticator(page, prf=False)
    assert page.evaluate("failure(besideDigits())") == "unsupported"
    wait_until(lambda: not authenticator.send("getCredentials")["credentials"], "it is removed")


def test_an_authenticator_that_gives_its_output_only_at_a_login_is_tried_twice(page):
    authenticator = Authenticator(page)
    page.evaluate("""() => {
        const create = navigator.credentials.create.bind(navigator.credentials);
        navigator.credentials.create = ({ publicKey }) =>
            create({ publicKey: { ...publicKey, extensions: { prf: {} } } });
    }""")
    blob = page.evaluate("besideDigits()")
    assert authenticator.send("getCredentials")["credentials"][0]["signCount"] == 3
    assert page.evaluate("usePasskey", blob) == KEY


def test_a_passkey_whose_second_dialog_is_declined_is_removed(page):
    authenticator = Authenticator(page)
    page.evaluate("""() => {
        const prf = { enabled: true };
        PublicKeyCredential.prototype.getClientExtensionResults = () => ({ prf });
        navigator.credentials.get = () => Promise.reject(new DOMException("", "NotAllowedError"));
    }""")
    assert page.evaluate("failure(besideDigits())") == "declined"
    wait_until(lambda: not authenticator.send("getCredentials")["credentials"], "it is removed")


def test_no_key_is_wrapped_under_an_empty_output(page):
    """Anybody who has the blob could open it."""
    Authenticator(page)
    page.evaluate("""() => {
        const prf = { enabled: true, results: { first: new ArrayBuffer(0) } };
        PublicKeyCredential.prototype.getClientExtensionResults = () => ({ prf });
    }""")
    assert page.evaluate("failure(besideDigits())") == "unsupported"


def test_a_blob_has_the_documented_format_and_any_change_is_noticed(page):
    Authenticator(page)
    blob = page.evaluate("besideDigits()")
    salt, nonce = blob[1:33], blob[33:45]
    header = blob[: ID_AT + int.from_bytes(blob[45:ID_AT])]
    evaluate = """async (salt) => {
        const extensions = { prf: { eval: { first: new Uint8Array(salt) } } };
        const challenge = new Uint8Array(32);
        const publicKey = { challenge, userVerification: "required", extensions };
        const credential = await navigator.credentials.get({ publicKey });
        return [...new Uint8Array(credential.getClientExtensionResults().prf.results.first)];
    }"""
    secret = bytes(page.evaluate(evaluate, salt))
    cipher = AESGCM(HKDF(SHA256(), 32, None, b"quorumvault/v1/passkey").derive(secret))
    body, checksum = bytes(blob[:-8]), bytes(blob[-8:])
    assert list(cipher.decrypt(bytes(nonce), body[len(header) :], bytes(header))) == KEY
    assert checksum == hashlib.sha256(body).digest()[:8]

    def flipped(at):
        return [byte ^ 4 if place == at else byte for place, byte in enumerate(blob)]

    damaged = [[], blob[:ID_AT], blob[:-1], [*blob, 0], *map(flipped, (1, 33, 45, len(header)))]
    use = "(blob) => failure(usePasskey(blob))"
    assert {page.evaluate(use, each) for each in damaged} == {"damaged"}
    assert page.evaluate(use, flipped(0)) == "unknown-version"


def test_a_page_without_https_has_no_webcrypto_and_exchanges_files_with_python(page):
    content, sealed, opened = b"the chat" * 150_000, io.BytesIO(), io.BytesIO()
    encrypt_file(bytes(KEY), io.BytesIO(content), sealed)
    origin = "http://chat.test"  # The routes answer every request, so none leaves the browser.
    package = ROOT / "clients/typescript/dist"
    page.route("**", lambda route: route.fulfill(path=package / route.request.url.split("/")[-1]))
    page.route(f"{origin}/", lambda route: route.fulfill(content_type="text/html", body=""))
    page.route(f"{origin}/file", lambda route: route.fulfill(body=sealed.getvalue()))
    page.goto(origin)

    again = page.evaluate(
        """async (key) => {
            const sdk = await import("/browser.js");
            const file = (await fetch("/file")).body
                .pipeThrough(new sdk.DecryptionStream(new Uint8Array(key)))
                .pipeThrough(new sdk.EncryptionStream(new Uint8Array(key)));
            return (await new Response(file).bytes()).join();
        }""",
        KEY,
    )

    assert page.evaluate("crypto.subtle") is None
    decrypt_file(bytes(KEY), io.BytesIO(bytes(map(int, again.split(",")))), opened)
    assert opened.getvalue() == content
