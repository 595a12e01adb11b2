"""The example app: its whole story in Chromium, and what its server refuses.

With QUORUMVAULT_SCREENSHOTS=FOLDER, the story leaves a picture of each screen there.
"""

from __future__ import annotations

import http.client
import json
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import jwt
import psutil
import pytest
from playwright.sync_api import expect

from tests.support import ROOT

pytestmark = pytest.mark.slow

SERVER = [sys.executable, "-m", "clients.example.server"]
PASSWORD = "Grüße aus 東京"
MESSAGE = "<img src=x onerror=alert(1)> & more"
PHONE = {"width": 390, "height": 780}
DESKTOP = {"width": 1280, "height": 800}
WAIT_MS = 60_000

expect.set_options(timeout=WAIT_MS)


@pytest.fixture(scope="module")
def origin(tmp_path_factory):
    """The running example. Ctrl-C must end it with one line, and leave nothing."""
    folder = tmp_path_factory.mktemp("example")
    with subprocess.Popen(
        [*SERVER, "--port", "0"],
        cwd=ROOT,
        env=os.environ | {"TMPDIR": str(folder)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as server:
        try:
            said = server.stdout.readline() + server.stdout.readline()
            url = re.search(r"http://localhost:\d+", said)
            assert url, said
            yield url[0]
            nodes = psutil.Process(server.pid).children()
        finally:
            server.send_signal(signal.SIGINT)
        assert server.stdout.read() == "Stopped. The demo vault and its backups are deleted.\n"
    assert server.returncode == 0
    assert not any(node.is_running() for node in nodes)
    assert list(folder.iterdir()) == []


class App:
    """The page, found by roles and names as with a screen reader."""

    def __init__(self, page) -> None:
        self.page = page

    def press(self, name):
        self.page.get_by_role("button", name=name, exact=isinstance(name, str)).click()

    def type(self, label, text):
        self.page.get_by_label(label, exact=True).filter(visible=True).fill(text)

    def enter(self, label, text):
        self.type(label, text)
        self.page.keyboard.press("Enter")

    def says(self, text, role="status"):
        expect(self.page.get_by_role(role).filter(has_text=text)).to_be_visible()

    def switch(self, *names):
        for name in names:
            self.page.get_by_role("switch", name=name).click()

    def data_centers_say(self, *answers):
        expect(self.page.get_by_role("switch")).to_contain_text(answers)

    def lose_phone(self):
        self.press("Lose the phone")
        self.says("The old phone is gone")
        expect(self.page.locator("#messages li")).to_have_count(0)

    def has_restored(self):
        self.says("Your messages are back")
        expect(self.page.get_by_role("log").get_by_role("listitem").last).to_have_text(MESSAGE)

    def picture(self, name):
        if folder := os.environ.get("QUORUMVAULT_SCREENSHOTS"):
            for suffix, size in (("-desktop", DESKTOP), ("", PHONE)):
                self.page.set_viewport_size(size)
                self.page.screenshot(path=Path(folder, f"{name}{suffix}.png"))


@pytest.fixture
def app(origin, browser):
    """The page at phone size, on a device that can make passkeys."""
    with browser.new_context(viewport=PHONE) as context:
        context.set_default_timeout(WAIT_MS)
        page, faults = context.new_page(), []
        page.on("pageerror", lambda error: faults.append(error.message))
        page.on("console", lambda line: faults.append(line.text))
        devtools = context.new_cdp_session(page)
        devtools.send("WebAuthn.enable")
        abilities = ("hasResidentKey", "hasUserVerification", "isUserVerified", "hasPrf")
        options = {"protocol": "ctap2", "transport": "internal"} | dict.fromkeys(abilities, True)
        devtools.send("WebAuthn.addVirtualAuthenticator", {"options": options})
        page.goto(origin)
        yield App(page)
    assert [each for each in faults if not each.startswith("Failed to load resource")] == []


@pytest.mark.gate
def test_the_whole_story(app):
    turn_on_with_a_password(app)
    guess_wrong_and_restore(app)
    stop_data_centers(app)
    change_to_digits(app)


def turn_on_with_a_password(app):
    app.data_centers_say(*["no key"] * 5)
    app.picture("chat")
    app.press("Backup")
    expect(app.page.get_by_role("heading", name="Chat backup")).to_be_focused()
    app.picture("off")
    app.press(re.compile("with a password"))
    app.type("Password", "123456")
    app.enter("Repeat the password", "123456")
    app.says("This password is too easy to guess", "alert")
    app.type("Password", PASSWORD)
    app.enter("Repeat the password", "another")
    app.says("The two passwords differ", "alert")
    app.picture("new-password")
    app.enter("Repeat the password", PASSWORD)
    app.says("Your chat is backed up")
    app.data_centers_say(*["10 left"] * 5)
    app.press(re.compile("Add a passkey"))
    app.says("The passkey is added. It is not synced")
    app.press("Back")
    app.enter("Message", MESSAGE)
    app.press("Backup")
    app.press("Back up now")
    app.says("Your chat is backed up")
    app.picture("on")


def guess_wrong_and_restore(app):
    app.lose_phone()
    for left in (9, 8):
        app.enter("Backup password", f"guess {left}")
        app.says(f"Wrong password. {left} guesses are left.", "alert")
        app.data_centers_say(*[f"{left} left"] * 5)
    expect(app.page.get_by_label("Backup password")).to_be_focused()
    app.picture("wrong-password")
    app.enter("Backup password", PASSWORD)
    app.has_restored()
    app.data_centers_say(*["10 left"] * 5)


def stop_data_centers(app):
    app.lose_phone()
    app.switch("Frankfurt", "Paris")
    app.data_centers_say("stopped", "10 left", "stopped", "10 left", "10 left")
    app.enter("Backup password", PASSWORD)
    app.has_restored()
    app.picture("two-stopped")

    app.lose_phone()
    app.switch("Stockholm")
    app.data_centers_say("stopped", "waiting", "stopped", "waiting", "stopped")
    with app.page.expect_request("**/v1/attempts"):
        app.enter("Backup password", PASSWORD)
    app.picture("waiting")
    app.press("Cancel")
    app.says("Cancelled")
    # This call takes 30 s. Advancing the clock could end it before any node has failed.
    with app.page.expect_request("**/v1/attempts"):
        app.press("Restore")
    app.says("Too few data centers answer", "alert")
    app.picture("three-stopped")
    app.press("Use the passkey")
    app.has_restored()

    app.lose_phone()
    app.switch("Paris")
    app.data_centers_say("stopped", "left", "left", "left", "stopped")
    app.enter("Backup password", PASSWORD)
    app.has_restored()


def change_to_digits(app):
    app.press("Backup")
    app.press("Turn off and delete the backup")
    app.picture("question")
    app.press("Delete")
    app.data_centers_say("stopped", "no key", "no key", "no key", "stopped")
    app.press(re.compile("with 64 digits"))
    app.page.get_by_label("I have saved the digits").check()
    digits = app.page.locator("#shown-digits").inner_text()
    app.picture("new-digits")
    app.press("Turn on")
    app.says("Your chat is backed up")

    app.lose_phone()
    app.type("Your 64 digits", digits[:-1])
    app.press("Restore")
    app.says("group 16, digit 4 is missing", "alert")
    app.picture("wrong-digits")
    app.page.route("**/api/backup", serve_damaged_backup)
    app.type("Your 64 digits", digits)
    app.press("Restore")
    app.says("The file does not decrypt", "alert")
    app.page.unroute("**/api/backup")
    app.type("Your 64 digits", digits)
    app.press("Restore")
    app.has_restored()


def serve_damaged_backup(route):
    backup = route.fetch().json()
    route.fulfill(json=backup | {"file": backup["file"][:-4]})


def call(origin, method, path, body=None, **headers):
    connection = http.client.HTTPConnection("127.0.0.1", int(origin.rpartition(":")[2]))
    try:
        connection.request(method, path, body, {"Host": origin.removeprefix("http://")} | headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    finally:
        connection.close()


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Host": "other.example"}, 421),
        ({"Origin": "https://other.example"}, 403),
        ({"Origin": "http://localhost:1"}, 403),
        ({"Origin": "null"}, 403),
        ({"Sec-Fetch-Site": "cross-site"}, 403),
        ({"Sec-Fetch-Site": "same-site"}, 403),
    ],
)
@pytest.mark.gate
def test_other_sites_get_no_token_and_no_backup_and_stop_no_node(origin, headers, status):
    for request in (
        ("POST", "/api/token", '{"purpose": "manage"}'),
        ("GET", "/api/backup"),
        ("PUT", "/demo/data-centers/2", '{"running": false}'),
    ):
        assert call(origin, *request, **headers)[0] == status


@pytest.mark.gate
def test_a_token_for_restoring_cannot_delete_and_the_page_cannot_choose_the_account(origin):
    token = json.loads(call(origin, "POST", "/api/token", '{"purpose": "restore"}')[1])["token"]
    assert jwt.decode(token, options={"verify_signature": False})["scope"] == "vault:restore"
    status, text = call(origin, "POST", "/api/token", '{"purpose": "restore", "account": "bob"}')
    assert (status, "unknown field `account`" in text) == (400, True)


@pytest.mark.gate
def test_the_page_gets_the_pins_of_the_vault_and_no_private_key(origin):
    shipped = json.loads(call(origin, "GET", "/connection.json")[1])
    assert len(shipped.pop("signing_keys")) == 5
    assert shipped.keys() == {"cluster_id", "name", "opaque_public_key", "nfd_guess", "endpoints"}


def test_a_port_in_use_gets_one_line():
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        done = subprocess.run(
            [*SERVER, "--port", port], cwd=ROOT, capture_output=True, text=True, check=False
        )
    assert done.returncode == 1
    assert re.fullmatch(f"error: cannot listen at port {port} .* choose another.*\n", done.stderr)
