"""The Swift package. On Linux it cannot pin an authority, so it reaches the nodes without TLS."""

from __future__ import annotations

import contextlib
import json
import os
import select
import shlex
import socket
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from chaos.local.forwarder import forward
from clients.tests.support import ROOT, check_program, first_example, tools
from quorumvault_admin import app_file

CAN_PIN = sys.platform == "darwin"
APP_MANIFEST = """// swift-tools-version: 6.0
import PackageDescription

let package = Package(
    name: "App",
    platforms: [.macOS(.v13)],
    dependencies: [.package(path: "../Quorumvault")],
    targets: [.executableTarget(name: "App", dependencies: ["Quorumvault"])]
)
"""

pytestmark = [pytest.mark.platform, pytest.mark.timeout(1800)]


def make(*arguments):
    command = ["make", "-s", "-C", ROOT / "clients", *arguments]
    subprocess.check_call(command)


@pytest.fixture(scope="module")
def with_swift():
    return str(tools("swift") / "bin/with-swift")


def built(program):
    """Build the programs in clients/swift/Drivers, and return the command of this one."""
    make("build-swift")
    folder = ROOT / "clients/swift/Drivers/.build/debug"
    return str(tools("swift") / "bin/with-swift"), str(folder / program)


@pytest.fixture(scope="module")
def driver():
    return built("Driver")


@pytest.fixture
def forwarded(vault):
    """The vault's endpoints, behind forwarders that take plain HTTP."""
    tls = ssl.create_default_context(cafile=vault.ca_file)
    stack = contextlib.AsyncExitStack()

    def start(url):
        return vault.call(stack.enter_async_context(forward(url.removeprefix("https://"), tls)))

    yield [each | {"url": start(each["url"])} for each in vault.connection["endpoints"]]
    vault.call(stack.aclose())


def test_the_linter_and_the_packages_own_tests_pass():
    make("lint-swift", "test-swift")


def test_the_package_passes_all_scenarios(driver):
    check_program(shlex.join(driver), "*", tls=CAN_PIN)


def status(driver, url, folder, **environment):
    task = {
        "operation": "status",
        "cluster_id": "00112233-4455-6677-8899-aabbccddeeff",
        "endpoints": [{"url": url, "node": 1, "seat": 1}],
        "token": "token",
        "state_dir": str(folder),
        "timeout_ms": 5000,
    }
    environment = os.environ | environment
    output = subprocess.check_output(driver, input=json.dumps(task), text=True, env=environment)
    return json.loads(output)


def test_a_redirect_is_not_followed(driver, tmp_path):
    paths = set()

    class Redirect(BaseHTTPRequestHandler):
        def do_GET(self):
            paths.add(self.path)
            self.send_response(307)
            self.send_header("Location", "/elsewhere")
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Redirect) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        result = status(driver, f"http://127.0.0.1:{server.server_port}", tmp_path)
        server.shutdown()
    assert result["outcome"] == "unavailable"
    assert "307" in result["message"]
    assert "/elsewhere" not in paths


@pytest.mark.skipif(CAN_PIN, reason="only libcurl takes a proxy from the environment")
def test_a_proxy_gets_no_request_without_tls(driver, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        url = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        result = status(driver, url, tmp_path, http_proxy=url, no_proxy="", NO_PROXY="")
        assert select.select([proxy], [], [], 0)[0] == []
    assert result["outcome"] == "unavailable"
    assert "add 127.0.0.1 to no_proxy" in result["message"]
    assert "Try again" not in result["message"]


def test_a_malformed_url_fails_only_its_own_request(driver, tmp_path):
    result = status(driver, "https://[zz|]:1", tmp_path)
    assert result["outcome"] == "unavailable"


def test_platform_trust_refuses_an_unknown_authority(driver, vault, tmp_path):
    result = status(driver, vault.url(1), tmp_path)
    assert result["outcome"] == "unavailable"
    assert "certificate" in result["message"]


def test_the_ten_lines_of_the_page_run_outside_the_checkout(with_swift, vault, forwarded, tmp_path):
    make("package-swift", f"SWIFT_PACKAGE={tmp_path}/Quorumvault")
    assert "curve25519-dalek" in (tmp_path / "Quorumvault/THIRD-PARTY-NOTICES.txt").read_text()
    program = first_example("docs/apps/swift.md", "swift")
    connection = app_file.content(vault.connection_file)
    if not CAN_PIN:
        program = program.replace('"connection.json")', '"connection.json"), platformTrust: true')
        connection["endpoints"] = forwarded
    app = tmp_path / "App"
    (app / "Sources").mkdir(parents=True)
    files = {
        "Package.swift": APP_MANIFEST,
        "Sources/main.swift": program,
        "connection.json": json.dumps(connection),
        "chat.txt": "Hello",
    }
    for name, text in files.items():
        (app / name).write_text(text)
    subprocess.check_call(
        [with_swift, "swift", "run", "-Xlinker", f"-L{tmp_path}/Quorumvault/lib"],
        cwd=app,
        env=os.environ | {"TOKEN": vault.token("swift-page")},
    )
    assert (app / "restored.txt").read_text() == "Hello"
