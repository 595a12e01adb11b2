"""The example app: its whole story in Chromium, and what its server refuses.

With QUORUMVAULT_SCREENSHOTS=FOLDER, the story leaves a picture of each screen there. The README has
two of them: backup-on.png and wrong-password.png.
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
from contextlib import contextmanager
from pathlib import Path

import jwt
import psutil
import pytest
from playwright.sync_api import expect

from tests.support import ROOT

pytestmark = pytest.mark.slow

SERVER = [sys.executable, "-m", "clients.example.server"]
PASSWORD = "Grüße aus 東京"
SECOND, THIRD = "tr0mbone in the attic", "seven green ladders"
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
        self.field(label).fill(text)

    def enter(self, label, text):
        self.type(label, text)
        self.page.keyboard.press("Enter")

    def says(self, text, role="status"):
        expect(self.page.get_by_role(role).filter(has_text=text)).to_be_visible()

    def choose(self, password, repeated=None):
        self.type("New password", password)
        self.enter("Repeat the new password", repeated or password)

    def field(self, label):
        return self.page.get_by_label(label, exact=True).filter(visible=True)

    def complains(self, label, text):
        """The problem belongs to this field, and stands directly below it."""
        self.says(text, "alert")
        expect(self.field(label)).to_have_accessible_description(re.compile(text))
        expect(self.field(label)).to_be_focused()
        field, problem = self.field(label).bounding_box(), self.page.locator("#problem")
        assert 0 <= problem.bounding_box()["y"] - field["y"] - field["height"] < 16

    def shows(self, heading):
        expect(self.page.get_by_role("heading", name=heading)).to_be_visible()

    def guess_wrong(self, *lefts):
        for left in lefts:
            self.enter("Backup password", f"guess {left}")
            self.complains("Backup password", f"Wrong password. {left} guess")

    def count_colour(self):
        answer = self.page.locator("#data-centers .answer").first
        return answer.evaluate("answer => getComputedStyle(answer).color")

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


@contextmanager
def phone(origin, browser):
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
@pytest.mark.timeout(1800)
def test_the_whole_story(origin, browser):
    with phone(origin, browser) as app:
        turn_on_with_a_password(app)
        guess_wrong_and_restore(app)
        practise_change_and_reset(app)
        with phone(origin, browser) as other:
            change_the_password_on_another_phone(app, other)
            use_every_guess(other)
            reset_on_the_old_phone(app, other)
        switch_to_digits_and_back(app)
        stop_data_centers(app)
        start_anew_with_digits(app)


def turn_on_with_a_password(app):
    app.data_centers_say(*["no key"] * 5)
    app.picture("chat")
    app.press("Backup")
    expect(app.page.get_by_role("heading", name="Chat backup")).to_be_focused()
    app.picture("off")
    app.press(re.compile("with a password"))
    for weak, reason in (("1", "too short"), ("xxxxxxx", "repeats"), ("123456", "too common")):
        app.choose(weak)
        app.complains("New password", reason)
    app.page.get_by_role("button", name="Show").first.click()
    expect(app.field("New password")).to_have_attribute("type", "text")
    expect(app.field("New password")).to_have_attribute("autocapitalize", "none")
    app.picture("weak-password")
    app.choose(PASSWORD, "another")
    app.complains("Repeat the new password", "The two passwords differ")
    app.enter("Repeat the new password", PASSWORD)
    app.says("Your chat is backed up")
    expect(app.page.locator(".field [type=text]")).to_have_count(0)
    app.data_centers_say(*["10 left"] * 5)
    app.press("Back")
    app.enter("Message", MESSAGE)
    app.press("Backup")
    app.shows("Encrypted backups are on")
    app.picture("backup-on")
    app.press("Back up now")
    app.says("Your chat is backed up")
    app.press(re.compile("Add a passkey"))
    app.says("The passkey is added. It is not synced")


def guess_wrong_and_restore(app):
    app.lose_phone()
    app.guess_wrong(9)
    app.press("Restore")  # The same password is not sent again.
    app.guess_wrong(8)
    app.data_centers_say(*["8 left"] * 5)
    app.picture("wrong-password")
    app.enter("Backup password", PASSWORD)
    app.has_restored()
    app.data_centers_say(*["10 left"] * 5)


def practise_change_and_reset(app):
    app.press("Backup")
    app.press("Change the password")
    app.type("Current password", "a wrong one")
    app.choose(SECOND)
    app.complains("Current password", "9 guesses are left")
    app.picture("change-password")
    app.enter("Current password", PASSWORD)
    app.says("Your new password is set")

    app.press("Practise the password")
    app.enter("Backup password", PASSWORD)
    app.complains("Backup password", "That is not your password")
    app.data_centers_say(*["10 left"] * 5)
    app.picture("practise")
    app.enter("Backup password", SECOND)
    app.says("That is your password")

    app.press("I forgot the password")
    app.choose("1")
    app.complains("New password", "too short")
    app.picture("reset-password")
    app.choose(THIRD)
    app.says("Your new password is set")


def change_the_password_on_another_phone(app, other):
    other.enter("Backup password", THIRD)
    other.has_restored()
    other.press("Backup")
    other.press("Change the password")
    other.type("Current password", THIRD)
    other.choose(SECOND)
    other.says("Your new password is set")

    app.press("Back")
    app.press("Backup")
    app.shows("Encrypted backups are on")
    expect(app.page.get_by_role("button", name="Practise the password")).to_be_hidden()
    app.press("Turn off and delete the backup")
    app.press("Delete")
    app.shows("Remove the vault's key?")
    app.picture("another-phone")
    app.press("Cancel")
    app.data_centers_say(*["10 left"] * 5)


def use_every_guess(app):
    app.lose_phone()
    app.guess_wrong(*range(9, 0, -1))
    app.enter("Backup password", "the last guess")
    app.shows("Use your last guess?")
    app.picture("last-guess")
    app.press("Cancel")
    app.data_centers_say(*["1 left"] * 5)
    some_left = app.count_colour()

    # The vault counts the guess, but its answer is lost.
    app.page.context.route("**/v1/attempts", lose_the_answer)
    app.press("Restore")
    app.press("Use it")
    app.data_centers_say(*["0 left"] * 5)
    app.page.reload()
    app.page.context.unroute_all(behavior="ignoreErrors")
    expect(app.page.get_by_text("Your last guess was interrupted")).to_be_visible()
    app.picture("interrupted")
    app.enter("Backup password", "the last guess")
    app.says("That was the last guess")

    app.lose_phone()
    app.shows("No guesses are left")
    expect(app.page.get_by_text("Restore your messages")).to_be_hidden()
    expect(app.field("Backup password")).to_have_count(0)
    app.data_centers_say(*["0 left"] * 5)
    assert app.count_colour() != some_left
    app.picture("no-guesses")


def lose_the_answer(route):
    route.fetch()
    route.abort()


def reset_on_the_old_phone(app, other):
    app.press("Back")
    app.press("Backup")
    expect(app.page.get_by_text("All guesses are used, so your password")).to_be_visible()
    app.picture("on-without-guesses")
    app.press("I forgot the password")
    app.choose(THIRD)
    app.press("Remove")  # The other phone has made the vault's registration.
    app.says("Your new password is set")
    other.page.reload()
    other.enter("Backup password", THIRD)
    other.has_restored()


def save_digits(app, button):
    app.shows("Your 64 digits")
    digits = app.page.locator("#shown-digits").inner_text()
    app.picture("new-digits")
    app.press("I have saved them")
    app.type("Your 64 digits", ("1" if digits[0] == "0" else "0") + digits[1:])
    app.press(button)
    app.complains("Your 64 digits", "group 1, digit 1")
    app.picture("confirm-digits")
    app.type("Your 64 digits", digits)
    app.press(button)
    return digits


def switch_to_digits_and_back(app):
    app.press(re.compile("Switch to 64 digits"))
    digits = save_digits(app, "Switch to the digits")
    app.says("Your password no longer works")
    app.data_centers_say(*["no key"] * 5)
    app.picture("on-with-digits")
    app.lose_phone()
    app.type("Your 64 digits", digits)
    app.press("Restore")
    app.has_restored()
    app.press("Backup")
    app.press(re.compile("Switch to a password"))
    app.choose(PASSWORD)
    app.says("Your new password is set")


def stop_data_centers(app):
    app.lose_phone()
    app.switch("Frankfurt", "Paris")
    app.data_centers_say("stopped", "10 left", "stopped", "10 left", "10 left")
    app.enter("Backup password", PASSWORD)
    app.has_restored()
    app.picture("two-stopped")

    app.switch("Stockholm")
    app.data_centers_say("stopped", "waiting", "stopped", "waiting", "stopped")
    app.lose_phone()
    app.enter("Backup password", PASSWORD)
    app.says("Asking the vault")
    app.picture("waiting")
    app.press("Cancel")
    app.says("Cancelled")
    # This call takes 30 s. Advancing the clock could end it before any node has failed.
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


def start_anew_with_digits(app):
    app.press("Backup")
    app.press("Turn off and delete the backup")
    app.picture("question")
    app.press("Delete")
    app.data_centers_say("stopped", "no key", "no key", "no key", "stopped")
    app.press(re.compile("with 64 digits"))
    digits = save_digits(app, "Turn on")
    app.says("Your chat is backed up")

    app.lose_phone()
    app.type("Your 64 digits", digits[:-1])
    app.press("Restore")
    app.complains("Your 64 digits", "group 16, digit 4 is missing")
    app.picture("wrong-digits")
    app.page.route("**/api/backup", serve_damaged_backup)
    app.type("Your 64 digits", digits)
    app.press("Restore")
    app.says("The file does not decrypt", "alert")
    app.page.unroute("**/api/backup")
    app.press("Restore")
    app.has_restored()

    app.lose_phone()
    app.press("Delete the backup and start over")
    app.press("Delete")
    app.shows("Encrypted backups are off")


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
