"""Keys, interrupted calls, files and passkeys pass between all languages, with five real nodes.

A ring of three pairs runs for every change. All twenty pairs run before a release.
"""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import os
import ssl
import time
import unicodedata
from pathlib import Path

import pytest
from msgspec.structs import asdict, replace

from chaos.conformance.contract import Access, Endpoint, Task
from chaos.conformance.listeners import Listeners
from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import Call, Reply, parse
from clients.tests.languages import FileTask, PasskeyTask
from clients.tests.support import ROOT
from cluster.transport.certificates import create_authority
from quorumvault_engines.stream import FIRST_PLAIN_BYTES, SEGMENT_BYTES
from tests.support.releases import LATEST, folder_name, since
from tests.support.sdk import released_states

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]  # the first test of Swift compiles it

LANGUAGES = ("python", "node", "kotlin", "chromium", "swift")
PAIRS = list(itertools.permutations(LANGUAGES, 2))
WITH_PASSKEYS = ("node", "kotlin", "swift")
RING = [("python", "node"), ("node", "kotlin"), ("kotlin", "python")]

_SCRIPTS = "Grüße Ελληνικά пароль 한글 がぎ Việt"
PASSWORDS = {
    "scripts": (f"{_SCRIPTS} 密码", unicodedata.normalize("NFD", _SCRIPTS) + "\u3000密码"),
    "right-to-left": ("سلام\u00a0\u0661\u0662 שָׁלוֹם \u0958", "سلام \u0661\u0662 שָׁלוֹם \u0915\u093c"),
    "outside-profile": ('cafe\u0301 \u2764\ufe0f \U0001fa77\t"\\',) * 2,
}
"""As it is typed on the first device, and on the second. The last one is used as it was typed."""

KILLS = (
    "after-start after-attempt",
    "before-put before-attempt",
    "after-put after-attempt",
    "before-activation before-proof",
    "after-activation after-proof",
)
"""Where a registration is killed, and where a recovery: before or after a node gets a request."""

QUICK_RELEASED_STATES = (
    ("python", "0.3.0-core-proof"),
    ("node", "0.3.0-python-attempt"),
    ("python", "0.4.0-core-three-attempts"),
    ("node", "0.4.0-python-three-attempts"),
    ("python", "0.5.0-core-attempt"),
    ("node", "0.5.0-python-proof"),
    ("python", "0.6.0-core-proof"),
    ("node", "0.6.0-python-proof"),
    ("python", "0.7.0-core-three-attempts"),
    ("node", "0.7.0-python-proof"),
    ("python", "0.8.0-core-attempt"),
    ("node", "0.8.0-python-three-attempts"),
    ("python", "0.9.0-core-proof"),
    ("node", "0.9.0-python-attempt"),
    ("python", "0.10.0-core-attempt"),
    ("node", "0.10.0-python-three-attempts"),
)

SIZES = (0, FIRST_PLAIN_BYTES, 2 * SEGMENT_BYTES + 1)


def marks(is_quick, is_in_gate):
    if is_quick:
        return ()
    return pytest.mark.gate if is_in_gate else pytest.mark.search


def cases(values, in_ring):
    """Each pair with each value. Only the ring's pairs run for every change, with a value each."""
    quick = set(zip(RING, in_ring, strict=True))
    return [
        pytest.param(
            *pair,
            value,
            marks=marks((pair, value) in quick, value == next(iter(in_ring)) and "python" in pair),
        )
        for pair in PAIRS
        for value in values
    ]


def ask(vault, node, method, path, body=None, authorization=""):
    tls = ssl.create_default_context(cafile=vault.ca_file)
    headers = {"Authorization": authorization, "Content-Type": "application/json"}
    address = vault.url(node).removeprefix("https://")
    with contextlib.closing(http.client.HTTPSConnection(address, context=tls)) as connection:
        connection.request(method, path, body or None, headers)
        answer = connection.getresponse()
        return Reply(answer.status, answer.read())


class Relay:
    """Passes requests on to the real nodes, and kills a client at one of them."""

    def __init__(self, vault) -> None:
        self.vault, self.cluster_id = vault, vault.cluster.cluster_id
        self.calls, self.trap, self.has_killed = [], None, False
        self.counts = set()
        """The guesses that remained after each attempt, as the nodes said."""

    def serve(self, node, method, path, body, authorization):
        if self.has_killed:
            return None
        call = Call(node, method, path, {})
        parse(call, body)
        self.calls.append(call)
        step, kill = self.trap or ("", None)
        self.has_killed = step.partition("-")[2] == call.step
        if self.has_killed:
            kill()
        if self.has_killed and step.startswith("before-"):
            return None
        reply = ask(self.vault, node, method, path, body, authorization)
        if call.step == "attempt" and reply.status == 200:
            self.counts.add(reply.json()["guesses_remaining"])
        return None if self.has_killed else reply

    def sent(self, step, field):
        return {call.body[field] for call in self.calls if call.step == step}


@pytest.fixture(scope="module")
def listeners(vault, tmp_path_factory):
    served = Listeners(Relay(vault), tmp_path_factory.mktemp("relay"), create_authority("relay"))
    served.start()
    yield served
    served.stop()


class User:
    """A new account, whose devices may run any language."""

    def __init__(self, request, vault, folder) -> None:
        self.key, self._request, self._folder = os.urandom(32).hex(), request, folder
        self.access = Access(
            token=vault.token(os.urandom(8).hex()),
            endpoints=tuple(Endpoint(vault.url(node), node, node) for node in vault.ids),
            cluster_id=vault.cluster.cluster_id,
            opaque_public_key=ask(vault, 1, "GET", "/v1/vault").json()["opaque_public_key"],
            ca_file=vault.ca_file,
            ca_pem=Path(vault.ca_file).read_text(),
        )

    def do(self, language, operation, password=None, *, device="phone", outcome="ok", **more):
        (self._folder / device).mkdir(exist_ok=True)
        kind = FileTask if "source" in more else PasskeyTask if more else Task
        task = kind(
            id=0,
            scenario="",
            operation=operation,
            password=password,
            backup_key=self.key if operation == "register" or more else None,
            replace=False,
            device=device,
            state_dir=str(self._folder / device),
            **asdict(self.access),
            **more,
        )
        result = self._request.getfixturevalue(language).run(task)
        assert result.outcome == outcome, f"{operation} in {language}: {result.message}"
        return result

    def use(self, listeners):
        """From now on, all requests go through a new relay."""
        self._listeners, listeners.vault = listeners, Relay(listeners.vault.vault)
        endpoints = tuple(Endpoint(url, node, node) for node, url in listeners.urls.items())
        authority = {"ca_file": str(listeners.ca), "ca_pem": listeners.ca.read_text()}
        self.access = replace(self.access, endpoints=endpoints, **authority)
        return listeners.vault

    def kill_at(self, step, language, operation, password):
        relay = self._listeners.vault
        relay.trap = step, self._request.getfixturevalue(language).kill
        self.do(language, operation, password, outcome="unavailable")
        self._listeners.disconnect()
        assert relay.has_killed
        relay.trap, relay.has_killed = None, False


@pytest.fixture
def user(request, vault, tmp_path):
    return User(request, vault, tmp_path)


@pytest.mark.parametrize(("first", "second", "kind"), cases(PASSWORDS, PASSWORDS))
def test_a_key_of_one_language_is_recovered_in_another(user, first, second, kind):
    typed_first, typed_second = PASSWORDS[kind]
    user.do(first, "register", typed_first)
    assert user.do(second, "recover", typed_second, device="new").backup_key == user.key


@pytest.mark.parametrize(("first", "second", "steps"), cases(KILLS, KILLS[2:]))
def test_a_killed_call_is_continued_by_another_language(user, listeners, first, second, steps):
    in_registration, in_recovery = steps.split()
    if in_registration.endswith("activation"):  # a first key needs no such request
        user.do(first, "register", "an earlier password")
    relay = user.use(listeners)
    user.kill_at(in_registration, first, "register", "correct horse")
    if in_registration == "after-start":  # nothing is saved yet
        user.do(second, "register", "correct horse")
    else:
        user.do(second, "resume")
        assert len(relay.sent("start", "request")) == 1

    user.kill_at(in_recovery, first, "recover", "correct horse")
    assert user.do(second, "recover", "correct horse").backup_key == user.key
    assert len(relay.sent("attempt", "ke1")) == 1
    assert relay.counts == {9}


@pytest.mark.parametrize(
    "language",
    [
        pytest.param(each, marks=() if each in dict(RING) else pytest.mark.gate)
        for each in LANGUAGES
    ],
)
def test_a_saved_proof_lapses_by_the_devices_clock(user, listeners, tmp_path, language):
    user.do("python", "register", "correct horse")
    relay, began = user.use(listeners), int(time.time())
    user.kill_at("after-proof", language, "recover", "correct horse")
    user.do("python", "recover", "typo", device="tablet", outcome="wrong-password")
    file = tmp_path / "phone/state.json"
    state = json.loads(file.read_text())
    (typing,) = state["receipt"]["typings"]
    assert began <= typing["used_at"] <= time.time()
    typing["used_at"] -= 2 * 86_400
    file.write_text(json.dumps(state))
    assert user.do(language, "recover", "correct horse").backup_key == user.key
    assert len(relay.sent("proof", "signature")) == 2


@pytest.fixture(scope="module")
def simulated(tmp_path_factory):
    served = Listeners(
        HonestVault(), tmp_path_factory.mktemp("simulated"), create_authority("test")
    )
    served.start()
    yield served
    served.stop()


@pytest.mark.parametrize(
    ("language", "state"),
    [
        pytest.param(*case, marks=marks(case in QUICK_RELEASED_STATES, case[1].startswith(LATEST)))
        for case in itertools.product(LANGUAGES, released_states.names())
    ],
)
def test_a_guess_that_a_release_began_is_continued(request, simulated, language, state):
    trial = released_states.continued(state, simulated, request.getfixturevalue(language))
    assert len(trial.vault.record.attempts) == trial.vault.limit  # so no second guess can work
    trial.task("recover", "ok")
    assert len({attempt for attempt, _, _ in trial.vault.evaluated}) == ("attempt" in state)


@pytest.mark.parametrize(("first", "second", "size"), cases(SIZES, SIZES))
def test_a_file_of_one_language_opens_in_another(user, tmp_path, first, second, size):
    plain, encrypted, opened = (str(tmp_path / name) for name in ("plain", "encrypted", "opened"))
    Path(plain).write_bytes(os.urandom(size))
    user.do(first, "encrypt", source=plain, target=encrypted, associated_data="chat ü 🌱")
    user.do(second, "decrypt", source=encrypted, target=opened, associated_data="chat ü 🌱")
    assert Path(opened).read_bytes() == Path(plain).read_bytes()


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(*pair, marks=() if pair in RING else pytest.mark.gate)
        for pair in itertools.permutations(WITH_PASSKEYS, 2)
    ],
)
def test_a_passkey_blob_of_one_package_opens_in_another(user, tmp_path, first, second):
    passkey = {"blob": str(tmp_path / "blob"), "secret": os.urandom(32).hex()}
    user.do(first, "add-passkey", outcome="not-registered", **passkey)
    user.do(first, "register", "correct horse")
    user.do(first, "add-passkey", **passkey)
    user.key, key = "", user.key  # so that the second driver is not told the key
    assert user.do(second, "use-passkey", **passkey).backup_key == key
    passkey["secret"] = os.urandom(32).hex()
    assert "another output" in user.do(second, "use-passkey", outcome="error", **passkey).message


@pytest.mark.gate
@pytest.mark.parametrize("language", WITH_PASSKEYS)
@pytest.mark.parametrize("release", since("0.3.0"))
def test_a_passkey_blob_of_a_release_opens(user, tmp_path, language, release):
    recorded = json.loads((ROOT / f"clients/tests/{folder_name(release)}/passkey.json").read_text())
    (tmp_path / "blob").write_bytes(bytes.fromhex(recorded["blob"]))
    secret = int(recorded["salt"], 16) ^ int(recorded["prfOutput"], 16)
    result = user.do(language, "use-passkey", blob=str(tmp_path / "blob"), secret=f"{secret:064x}")
    assert result.backup_key == recorded["key"]
