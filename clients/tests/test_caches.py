"""An answer counts only for the request that asked for it, whatever a cache has kept."""

from __future__ import annotations

import contextlib

import pytest
from aiohttp import web

from chaos.conformance.listeners import Listeners
from chaos.conformance.trial import Scenario, Trial
from chaos.conformance.vault import HonestVault
from clients.tests import test_swift
from clients.tests.languages import Driver
from clients.tests.typescript_devices import PACKAGE
from cluster.transport.certificates import create_authority

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]

LANGUAGES = [
    "python",
    "node",
    *(pytest.param(each, marks=pytest.mark.gate) for each in ("chromium", "kotlin", "swift")),
]
KEPT_IDS = {
    "the id of another call": lambda _: {"X-Request-Id": f"{'0' * 32}.1"},
    "an id that nginx has made": lambda _: {"X-Request-Id": "0" * 32},
    "the id of an earlier request": lambda ids: {"X-Request-Id": ids[0]},
}

SERVICE_WORKER = """
addEventListener("activate", (event) => event.waitUntil(clients.claim()));
addEventListener("fetch", (event) => event.respondWith(askOrRecall(event.request)));

async function askOrRecall(request) {
  const kept = await caches.open("answers");
  const answer = await fetch(request).catch(() => null);
  if (answer?.ok) await kept.put(request, answer.clone());
  return answer ?? (await kept.match(request)) ?? Response.error();
}"""
REFRESHING = """
askOrRecall = ((ask) => async (request) => {
  const old = await caches.match(request);
  const refreshed = new Promise((done) => setTimeout(done, 300)).then(() => ask(request));
  return old ?? refreshed;
})(askOrRecall);"""
"""Makes that worker answer from its cache first, and refresh the cache over a slow link."""
INSTALL = """async () => {
  const controlled = new Promise((done) => { navigator.serviceWorker.oncontrollerchange = done; });
  await navigator.serviceWorker.register("worker.js");
  await controlled;
}"""
STATUS = """async (options) => {
  const { Vault } = await import("./package/dist/browser.js");
  const vault = await Vault.open(options);
  return vault.status().then(({ state }) => state, String);
}"""


class BehindACache(Listeners):
    """Refuses the first request for the record, and gives the second one the answer `kept`."""

    def __init__(self, folder, authority) -> None:
        super().__init__(HonestVault(), folder, authority)
        self.ids, self.kept, self.kept_id = [], b"", None

    async def handle(self, node, request):
        if request.path == "/v1/record" and self.kept_id:
            self.ids.append(request.headers["X-Request-Id"])
            if len(self.ids) == 1:
                return web.Response(status=503, headers={"X-Request-Id": self.ids[0]})
            if len(self.ids) == 2:
                return web.Response(body=self.kept, headers=self.kept_id(self.ids))
        return await super().handle(node, request)


@contextlib.contextmanager
def trial_of(client, folder, authority=None):
    listeners = BehindACache(folder, authority)
    try:
        listeners.start()
        yield Trial(Scenario("caches", "", "", "", lambda _: None), listeners, client)
    finally:
        listeners.stop()


@pytest.fixture(scope="module")
def swift():
    return Driver(*test_swift.built("Driver"))


@pytest.mark.parametrize("kept_id", KEPT_IDS)
@pytest.mark.parametrize("language", LANGUAGES)
def test_an_answer_from_before_the_registration_is_not_believed(
    request, tmp_path, language, kept_id
):
    authority = None if language in {"chromium", "swift"} else create_authority("test")
    with trial_of(request.getfixturevalue(language), tmp_path, authority) as trial:
        cache, vault = trial.listeners, trial.vault
        cache.kept = vault.serve(1, "GET", "/v1/record", b"", f"Bearer {vault.tokens[0]}").body
        trial.given_key()
        cache.kept_id = KEPT_IDS[kept_id]
        trial.task("status", "ok")
    assert len(cache.ids) >= 3, "the call has ended with the kept answer"
    assert all(cache.ids.count(each) == 1 for each in cache.ids if each != cache.ids[1])
    assert cache.ids[0] != cache.ids[1]
    assert len({each.partition(".")[0] for each in cache.ids}) == 1


@pytest.mark.parametrize(
    "strategy",
    [
        pytest.param("", id="network first"),
        pytest.param(REFRESHING, id="refreshing", marks=pytest.mark.gate),
    ],
)
def test_a_service_worker_neither_stops_a_call_nor_answers_it(browser, site, tmp_path, strategy):
    folder = site.folder / tmp_path.name
    folder.mkdir()
    (folder / "package").symlink_to(PACKAGE)
    (folder / "worker.js").write_text(SERVICE_WORKER + strategy)
    with browser.new_context() as context, trial_of(None, tmp_path) as trial:
        trial.listeners.vault = trial.vault
        page = context.new_page()
        page.goto(f"{site.origin}/{folder.name}/")
        page.evaluate(INSTALL)
        endpoints = [{"url": trial.listeners.urls[1], "node": 1, "seat": 1}]
        connection = {"cluster_id": str(trial.vault.cluster_id), "endpoints": endpoints}
        options = {"connection": connection, "account": "alice", "token": trial.vault.tokens[0]}
        assert page.evaluate(STATUS, options) == "none"
        trial.given_key()
        assert page.evaluate(STATUS, options) == "active"
        trial.listeners.kill(1)
        error = page.evaluate(STATUS, options | {"timeoutMs": 2000})
    assert error.startswith("UnavailableError")
    assert "the cache of the service worker" in error
