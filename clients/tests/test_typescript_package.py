"""The packed TypeScript package, installed outside the checkout, runs the example of its page."""

from __future__ import annotations

import gzip
import json
import shutil
from pathlib import Path

import pytest

from clients.tests.support import ROOT, first_example
from clients.tests.typescript_project import PAGE, bundle, install, run, run_tool
from quorumvault import Vault
from quorumvault_admin import app_file

pytestmark = pytest.mark.slow

GUIDE = "docs/apps/integrate.md"
MAX_COMPRESSED_WASM_BYTES = 400_000


@pytest.fixture(scope="module")
def app(site):
    """A project that has installed the package, and has the example as app.js."""
    folder = site.folder / "typescript-app"
    folder.mkdir()
    (folder / "app.js").write_text(first_example(PAGE, "js"))
    install(folder)
    return folder


@pytest.fixture
def ivan(vault):
    """The account of the example; it has no key before and after a test."""
    with Vault.from_connection(vault.connection_file, "ivan", state_file=None) as account:
        yield account
        account.delete()


def test_the_example_runs_in_node(app, vault, ivan, tmp_path):
    variables = {"TOKEN": vault.token("ivan"), "XDG_STATE_HOME": str(tmp_path)}
    (app / "app.json").write_text(json.dumps(app_file.content(vault.connection_file)))
    assert run(app, "node", "app.js", **variables) == "the chat"
    assert ivan.status().state == "active"


def test_the_program_of_the_guide_recovers_the_key_after_a_wrong_guess(app, vault, ivan):
    (app / "app.json").write_text(json.dumps(app_file.content(vault.connection_file)))
    (app / "first.mjs").write_text(first_example(GUIDE, "js"))
    output = run(app, "node", "first.mjs", TOKEN=vault.token("ivan"))
    assert output == "Guesses left: 9\nSame key: true"
    assert ivan.status().state == "active"


def test_the_example_runs_in_chromium_after_the_bundler(app, vault, ivan, site, browser):
    bundle(app, f"--define:process.env.TOKEN={json.dumps(vault.token('ivan'))}")
    shutil.copy(vault.connection_file, app / "public/app.json")
    (app / "public/index.html").write_text("<!doctype html>")

    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        page.goto(f"{site.origin}/{app.name}/public/")
        with page.expect_console_message(lambda message: message.type == "log") as logged:
            page.evaluate("import('./app.js')")
        assert logged.value.text == "the chat"
    assert ivan.status().state == "active"


def test_the_types_of_both_platforms_fit_the_example(app):
    (app / "typed.ts").write_text(
        (app / "app.js").read_text()
        + """
        import { FileStorage } from "quorumvault";
        import { addPasskey, setFileLocations } from "quorumvault/browser";
        declare const process: { env: { TOKEN: string } };
        new FileStorage("state.json");
        declare class TrustedScriptURL { private brand: true }
        setFileLocations({ worker: new TrustedScriptURL(), wasm: new URL("https://a.example") });
        // @ts-expect-error: a passkey needs another way in
        addPasskey(backupKey, { appName: "Chat", label: "Backup" });
        """
    )
    options = "--strict --noEmit --skipDefaultLibCheck --module nodenext --lib es2022,dom"
    assert run_tool(app, "tsc", *options.split(), "typed.ts") == ""


@pytest.mark.parametrize("name", ["LICENSE", "clients/THIRD-PARTY-NOTICES.txt"])
def test_the_package_has_the_licence_notices(app, name):
    installed = app / "node_modules/quorumvault/dist" / Path(name).name
    assert installed.read_bytes() == (ROOT / name).read_bytes()


@pytest.mark.gate
@pytest.mark.timeout(1800)
def test_the_module_that_apps_ship_is_small(tmp_path):
    run(ROOT / "clients", "make", "build-wasm", "WASM_PROFILE=small", f"LIBRARIES={tmp_path}")
    module = (tmp_path / "quorumvault.wasm").read_bytes()
    assert len(gzip.compress(module)) <= MAX_COMPRESSED_WASM_BYTES
