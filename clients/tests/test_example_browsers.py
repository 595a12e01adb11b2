"""The example app in three browsers. A script in its page acts as the user."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys

import pytest

from clients.example.server.site import STATIC
from tests.support import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.gate]

SERVER = """
import pathlib, sys
from clients.example.server import __main__, site
site.STATIC = pathlib.Path(sys.argv.pop())
__main__.main()
"""

STORY = """
async function shown(selector, text = "") {
    for (const end = Date.now() + 60_000; Date.now() < end; ) {
        await new Promise((resolve) => setTimeout(resolve, 100));
        const found = document.querySelector(selector);
        const isUsable = found?.getClientRects().length && !found.closest("[inert]");
        if (isUsable && found.textContent.includes(text)) return found;
    }
    throw new Error(`no ${selector} with "${text}" in: ${document.body.innerText}`);
}
const press = async (selector) => (await shown(selector)).click();
async function enter(selector, text) {
    const form = await shown(selector);
    for (const input of form.querySelectorAll("input[name]")) input.value = text;
    form.dispatchEvent(new Event("input"));
    form.requestSubmit();
}
async function story() {
    await enter("#composer", "See you in 東京");
    await press("#chat [data-show=settings]");
    await press("[data-show=new-password]");
    await enter("#new-password form", "correct horse");
    await shown("#notice", "Your chat is backed up");
    await press("#lose-phone");
    await enter("#with-password", "wrong horse");
    await shown("#problem", "9 guesses are left");
    await enter("#with-password", "correct horse");
    await shown("#notice", "Your messages are back");
    return (await shown("#messages li:last-child")).textContent;
}
// The app's policy lets it connect to no other origin, so another page reports the result.
location = `${location.hash.slice(1)}#${encodeURIComponent(await story().catch(String))}`;
"""


@pytest.fixture
def origin(tmp_path):
    static = shutil.copytree(STATIC, tmp_path / "static")
    (static / "story.js").write_text(STORY)
    with (static / "index.html").open("a") as page:
        page.write('<script type="module" src="/static/story.js"></script>')
    command = [sys.executable, "-c", SERVER, "--port", "0", static]
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True) as server:
        try:
            said = server.stdout.readline() + server.stdout.readline()
            yield re.search(r"http://localhost:\d+", said)[0]
        finally:
            server.terminate()
            server.communicate()


def test_a_new_phone_gets_the_chat_back_after_a_wrong_guess(tab, origin, site):
    script = f"({tab.report})(decodeURIComponent(location.hash.slice(1)))"
    page = site.folder / f"report-{tab.origin.rpartition(':')[2]}.html"
    page.write_text(f"<!doctype html><script>{script}</script>")
    assert tab.visit(f"{origin}/#{site.origin}/{page.name}") == "See you in 東京"
