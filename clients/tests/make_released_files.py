"""Writes encrypted files and a passkey blob into a new folder, with the clients of a release.

    make -C RELEASE_CHECKOUT/clients WASM_PROFILE=quick build-typescript build-jni
    RELEASE_CHECKOUT/.venv/bin/python -I clients/tests/make_released_files.py FOLDER

It imports that release's modules. Never make the data again to get a test to pass: users have files
and blobs with these bytes. All its keys are for tests only.
"""

import functools
import hashlib
import io
import json
import lzma
import os
import sys
import tempfile
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

from clients.tests.support import ROOT
from clients.tests.test_typescript_browser import Authenticator
from quorumvault.file_encryption import encrypt_file
from quorumvault_engines import stream
from tests.support.browser import chromium
from tests.support.sdk.core_library import invoke

KEY = os.urandom(32)
ADD_PASSKEY = """async (bytes) => {
    const sdk = await import("/dist/browser.js");
    const key = new Uint8Array(bytes);
    const hex = (data) =>
        Array.from(new Uint8Array(data), (byte) => byte.toString(16).padStart(2, "0")).join("");
    const beside = { digits: await sdk.formatDigits(key) };
    const blob = await sdk.addPasskey(key, { beside, appName: "Chat", label: "Backup" });
    const get = navigator.credentials.get.bind(navigator.credentials);
    let seen;
    navigator.credentials.get = async (request) => {
        const credential = await get(request);
        seen = {
            credentialId: hex(credential.rawId),
            salt: hex(request.publicKey.extensions.prf.eval.first),
            prfOutput: hex(credential.getClientExtensionResults().prf.results.first),
        };
        return credential;
    };
    return { key: hex(await sdk.recoverWithPasskey(blob)), blob: hex(blob), ...seen };
}"""


def by_python(content, label):
    target = io.BytesIO()
    encrypt_file(KEY, io.BytesIO(content), target, label)
    return target.getvalue()


def by_core(content, label):
    handle, _ = invoke("encrypt", KEY, associated_data=label)
    return invoke("feed", content, **handle)[1] + invoke("finish", **handle)[1]


def keep(name, content, label, sealed):
    Path(f"{name}.xz").write_bytes(lzma.compress(sealed))
    return {"associated_data": label, "sha256": hashlib.sha256(content).hexdigest()}


def three_segments():
    """The content is the file's own key stream, so that the encrypted file compresses."""
    with mock.patch.object(stream, "_fresh_header", return_value=stream._fresh_header()):
        sealed = by_python(bytes(2 * stream.SEGMENT_BYTES), "long")
        starts = range(0, len(sealed), stream.SEGMENT_BYTES)
        segments = [sealed[at : at + stream.SEGMENT_BYTES][: -stream.TAG_BYTES] for at in starts]
        content = b"".join(segments)[stream.HEADER_BYTES :]
        return keep("python-long", content, "long", by_python(content, "long"))


def files():
    cases = {"empty": (b"", ""), "short": (b"a short file\n", "Zoë's chats")}
    return {"python-long": three_segments()} | {
        f"{writer}-{case}": keep(f"{writer}-{case}", content, label, encrypt(content, label))
        for writer, encrypt in (("python", by_python), ("core", by_core))
        for case, (content, label) in cases.items()
    }


def passkey():
    """A blob, and what Chromium's virtual authenticator was asked and answered to open it."""
    handler = functools.partial(SimpleHTTPRequestHandler, directory=ROOT / "clients/typescript")
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), handler) as server,
        tempfile.TemporaryDirectory() as folder,
        chromium(Path(folder)) as browser,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page = browser.new_page()
        page.goto(f"http://localhost:{server.server_port}/")
        Authenticator(page)
        made = page.evaluate(ADD_PASSKEY, list(KEY))
        server.shutdown()
    assert made["key"] == KEY.hex()
    return made


if __name__ == "__main__":
    Path(sys.argv[1]).mkdir()
    os.chdir(sys.argv[1])
    for name, facts in (("files", {"key": KEY.hex(), "files": files()}), ("passkey", passkey())):
        Path(f"{name}.json").write_text(json.dumps(facts, indent=2) + "\n")
