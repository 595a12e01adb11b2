"""A bundled app in three browsers, whose page, scripts and demo vault have three origins.

The code and the policy are those of docs/apps/typescript.md.
"""

from __future__ import annotations

import json
import uuid
from http.server import SimpleHTTPRequestHandler

import pytest

from clients.tests.support import demo_for
from clients.tests.typescript_devices import KEY
from clients.tests.typescript_project import bundle, documented, install
from tests.support.browser_tab import serving

pytestmark = [pytest.mark.slow, pytest.mark.gate]

CDN = "https://cdn.example.com"
NODES = "https://*.vault.example.com"
REGISTER = f"await (await open()).register('right', {{ backupKey: new Uint8Array({KEY}) }});"
RECOVER = "return [...(await (await open()).recover('right')).backupKey];"


def policy(*, trusted_types=False):
    text = " ".join(documented("worker-src").removeprefix("Content-Security-Policy:").split())
    return f"{text}; require-trusted-types-for 'script'" if trusted_types else text


class Server:
    """Serves the files of a folder, and adds `headers` to every answer."""

    def __init__(self, folder) -> None:
        self.folder, self.headers, self.origin = folder, {}, ""

    def __call__(self, *arguments):
        server = self

        class Files(SimpleHTTPRequestHandler):
            def end_headers(self):
                for name, value in (server.headers | {"Cache-Control": "no-store"}).items():
                    self.send_header(name, value)
                super().end_headers()

        return Files(*arguments, directory=self.folder)


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """The page's own server, and a CDN that serves the whole project."""
    own, cdn = (Server(tmp_path_factory.mktemp(name)) for name in ("own", "project"))
    install(cdn.folder)
    with serving(own) as own.origin, serving(cdn) as cdn.origin:
        yield own, cdn


@pytest.fixture(scope="module")
def demo_url(servers):
    with demo_for(servers[0].origin) as url:
        yield url


class App:
    """The deployment of an app with one user."""

    def __init__(self, tab, servers, demo_url) -> None:
        self._tab, self._demo_url = tab, demo_url
        self._account = uuid.uuid4().hex
        self.own, self.cdn = servers
        self.cdn.headers = {"Access-Control-Allow-Origin": self.own.origin}
        self.policy = policy()
        self.serve("index.html", f'<!doctype html><script type=module src="{CDN}/app.js"></script>')
        self.serve("vault-worker.js", documented('import "https://'))

    def serve(self, name, text):
        (self.own.folder / name).write_text(self._located(text))

    def run(self, body, *, setup="", options=(), unbundled=None):
        """Deploy the body of a function; return its result, or the fields of its error."""
        script = self._located(f"""
            import * as sdk from "quorumvault";
            {self._tab.report}
            const [demo, account] = {json.dumps([self._demo_url, self._account])};
            const token = async () => (await fetch(`${{demo}}/token?account=${{account}}`)).text();
            const connection = `${{demo}}/connection.json`;
            const open = () => sdk.Vault.open({{ connection, account, token }});
            const describe = ({{ name, message, charged }}) => ({{ name, message, charged }});
            {setup}
            (async () => {{ {body} }})().then((result) => result ?? null, describe).then(report);
            """)
        if unbundled:
            (self.cdn.folder / "public").mkdir(exist_ok=True)
            script = script.replace('"quorumvault"', f'"{unbundled}"')
            (self.cdn.folder / "public/app.js").write_text(script)
        else:
            (self.cdn.folder / "app.js").write_text(script)
            bundle(self.cdn.folder, *options)
        self.own.headers = {"Content-Security-Policy": self._located(self.policy)}
        return self._tab.visit(f"{self.own.origin}/?{uuid.uuid4()}")

    def _located(self, text):
        """Replace the manual's addresses. A policy names the CDN's origin, and code its folder."""
        text = text.replace(f"{CDN}/", f"{self.cdn.origin}/public/").replace(CDN, self.cdn.origin)
        return text.replace(NODES, "http://localhost:*")


@pytest.fixture
def app(tab, servers, demo_url):
    return App(tab, servers, demo_url)


PLAIN = documented('setFileLocations({ worker: "')
TRUSTED = documented("createPolicy")


@pytest.mark.parametrize("trusted_types", [False, True], ids=["CDN", "CDN and Trusted Types"])
def test_the_app_registers_and_recovers(app, trusted_types):
    app.policy = policy(trusted_types=trusted_types)
    setup = TRUSTED if trusted_types else PLAIN
    assert app.run(f"{REGISTER} await (await open()).removeState();", setup=setup) is None
    assert app.run(RECOVER, setup=setup) == KEY


def test_a_bundle_that_is_no_module_works_once_it_knows_both_locations(app):
    options = "--format=iife", "--log-level=error"
    check = "return (await sdk.createPasswordCheck('a', new Uint8Array(32))).length;"
    wasm = f"sdk.setFileLocations({{ wasm: new URL('{CDN}/quorumvault.wasm') }});"
    for setup, missing in (("", "wasm"), (wasm, "worker")):
        error = app.run(check, setup=setup, options=options)
        assert error["name"] == "DeviceError"
        assert "does not know its own URL" in error["message"]
        assert f"setFileLocations({{ {missing} }})" in error["message"]
    assert app.run(check, setup=wasm + PLAIN, options=options) == 49


def test_the_package_works_from_a_cdn_without_a_bundler(app):
    dist = f"{app.cdn.origin}/node_modules/quorumvault/dist"
    app.serve("vault-worker.js", f'import "{dist}/quorumvault-worker.js";')
    assert app.run(REGISTER + RECOVER, setup=PLAIN, unbundled=f"{dist}/browser.js") == KEY


def test_a_worker_that_cannot_start_is_explained_and_costs_no_guess(app):
    app.run(REGISTER, setup=PLAIN)
    app.serve("wrong.js", f'import "{CDN}/missing.js";')
    cases = [
        (None, policy(), "no worker from another origin"),
        (f"{CDN}/quorumvault-worker.js", policy(), "no worker from another origin"),
        (None, policy(trusted_types=True), "requires Trusted Types"),
        ("/vault-worker.js", policy(trusted_types=True), "requires Trusted Types"),
        ("/vault-worker.js", f"worker-src 'none'; {policy()}", "worker-src allows it"),
        ("/missing.js", policy(), f"{app.own.origin}/missing.js is served as JavaScript"),
        ("/wrong.js", policy(), "and what it imports"),
    ]
    guess = """
        const vault = await open();
        const error = await vault.recover("wrong").catch(describe);
        return [error, (await vault.status()).guessesRemaining];"""
    for worker, header, cause in cases:
        app.policy = header
        setup = f"sdk.setFileLocations({{ worker: '{worker}' }});" if worker else ""
        error, guesses = app.run(guess, setup=setup)
        assert (error["name"], error["charged"], guesses) == ("DeviceError", "no", 10), cause
        assert cause in error["message"]


def test_a_module_that_cannot_load_is_explained(app):
    app.serve("page.wasm", "<!doctype html>")
    app.serve("empty.wasm", "\0asm\1\0\0\0")
    without_cors = f"{app.own.origin.replace('localhost', '127.0.0.1')}/page.wasm"
    cases = [
        ("/missing.wasm", policy(), "has the status 404"),
        ("/page.wasm", policy(), "page.wasm is that file"),
        ("/empty.wasm", policy(), "is another module"),
        (without_cors, "connect-src *", "sends Access-Control-Allow-Origin"),
        (without_cors, policy(), "connect-src allows it"),
        (None, policy().replace("'wasm-unsafe-eval'", ""), "script-src has 'wasm-unsafe-eval'"),
    ]
    for wasm, header, cause in cases:
        app.policy = header
        setup = f"sdk.setFileLocations({{ wasm: '{wasm}' }});" if wasm else ""
        error = app.run("await open();", setup=setup)
        assert (error["name"], error["charged"]) == ("DeviceError", "no"), cause
        assert cause in error["message"]


def test_a_connection_file_that_the_browser_withholds_is_explained(app):
    app.serve("connection.json", "{}")
    without_cors = f"{app.own.origin.replace('localhost', '127.0.0.1')}/connection.json"
    cases = [
        (without_cors, "connect-src *", f"Access-Control-Allow-Origin for {app.own.origin}"),
        (without_cors, policy(), "connect-src allows it"),
        ("/missing.json", policy(), "has the status 404"),
    ]
    for url, header, cause in cases:
        app.policy = header
        error = app.run(f"await sdk.Vault.open({{ connection: '{url}', account, token }});")
        assert (error["name"], error["charged"]) == ("ConnectionFileError", "no"), cause
        assert cause in error["message"]


def test_a_policy_that_lacks_the_nodes_is_named_as_a_cause(app, tab, demo_url):
    app.policy = policy().replace(NODES, f"{tab.origin} {demo_url}")
    error = app.run("await (await open()).status({ timeoutMs: 1000 });")
    assert (error["name"], error["charged"]) == ("UnavailableError", "no")
    assert "connect-src" in error["message"]


def test_a_location_that_cannot_work_is_refused_and_changes_nothing(app):
    cases = {
        "'/worker.js'": "TypeError",
        "{ workerUrl: '/worker.js' }": "TypeError",
        "{ worker: null }": "TypeError",
        "{ worker: () => {} }": "TypeError",
        "{ wasm: new Uint8Array(8) }": "TypeError",
        "{ worker: '' }": "InvalidArgumentError",
        "{ worker: '/missing.js', wasm: 'http://' }": "InvalidArgumentError",
        "{ worker: '/missing.js', wasm: '/too-late.wasm' }": "InvalidArgumentError",
        f"{{ wasm: '{CDN}/quorumvault.wasm' }}": "accepted",
    }
    body = f"""
        const key = await sdk.generateBackupKey();
        const set = async (locations) => sdk.setFileLocations(locations);
        const calls = [{", ".join(cases)}].map(set);
        const outcomes = calls.map((call) => call.then(() => "accepted", (error) => error.name));
        await sdk.createPasswordCheck("a", key);
        return Promise.all(outcomes);"""
    assert app.run(body, setup=PLAIN) == list(cases.values())


@pytest.mark.parametrize(
    ("damage", "outcome"),
    [("", "the chat"), ("bytes[50] ^= 1", "DamagedFileError"), ("bytes.pop()", "DamagedFileError")],
    ids=["intact", "changed", "truncated"],
)
def test_the_error_of_a_damaged_file_reaches_the_first_program_of_the_manual(app, damage, outcome):
    decrypt = documented("pipeTo").partition("// On a new device.")[2]
    body = f"""
        const {{ DecryptionStream, EncryptionStream }} = sdk;
        const recovered = {{ backupKey: await sdk.generateBackupKey() }};
        const cipher = new EncryptionStream(recovered.backupKey);
        const file = new Response(new Blob(["the chat"]).stream().pipeThrough(cipher));
        const bytes = [...new Uint8Array(await file.arrayBuffer())];
        {damage};
        const backup = new Blob([new Uint8Array(bytes)]).stream();
        try {{ {decrypt.replace("console.log", "return ")} }} catch (e) {{ return e.name; }}"""
    assert app.run(body) == outcome


def test_the_streams_run_in_a_worker_of_the_app(app):
    app.serve(
        "files.js",
        f"""import * as sdk from "{app.cdn.origin}/node_modules/quorumvault/dist/browser.js";
        onmessage = async ({{ data: {{ file, key }} }}) => {{
            const encrypted = file.stream().pipeThrough(new sdk.EncryptionStream(key));
            postMessage(await new Response(encrypted).arrayBuffer());
        }};""",
    )
    body = """
        const [worker, key] = [new Worker("/files.js", { type: "module" }), new Uint8Array(32)];
        const text = Array.from({ length: 600_000 }, (_, number) => number).join(); // 4 segments
        worker.postMessage({ file: new Blob([text]), key });
        const { data } = await new Promise((resolve) => { worker.onmessage = resolve; });
        const chat = new Blob([data]).stream().pipeThrough(new sdk.DecryptionStream(key));
        return (await new Response(chat).text()) === text;"""
    assert app.run(body) is True
