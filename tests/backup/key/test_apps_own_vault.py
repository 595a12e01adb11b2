"""An app may give the library a subclass of `Vault`, a wrapper or a fake."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from types import SimpleNamespace
from unittest import mock

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import Vault
from quorumvault.backup import AlreadyEnabled, Backup
from tests.support.backup.phones import PASSWORD
from tests.support.sdk.client import Client
from tests.support.sdk.served_vault import open_vault

EMPTY = SimpleNamespace(state="none", registration_id=None, mine=False, restored=False, move=None)
REGISTERED = SimpleNamespace(registration_id=bytes(32), doubts=())


class Fake(Vault):
    def status(self, **_):
        return EMPTY

    def register(self, *_, **__):
        return REGISTERED

    def close(self):
        pass


def answering(fake):
    fake.status, fake.register = mock.Mock(return_value=EMPTY), mock.Mock(return_value=REGISTERED)
    return fake


FAKES = {
    "subclass": lambda: Fake.__new__(Fake),
    "autospec": lambda: answering(mock.create_autospec(Vault, instance=True)),
    "mock": lambda: answering(mock.MagicMock()),
}


@pytest.mark.parametrize("fake", FAKES)
def test_a_fake_turns_backups_on(tmp_path, fake):
    with Backup(tmp_path / "copies", tmp_path / "phone", vault=lambda _: FAKES[fake]()) as app:
        assert app.enable_with_password(PASSWORD).mode == "password"


class Caching(Vault):
    seen = None

    def status(self, **options):
        self.seen = self.seen or super().status(**options)
        return self.seen


class CachingProxy:
    """Passes every method on in another thread."""

    def __init__(self, vault):
        self.vault, self.status = vault, cache(vault.status)

    def __getattr__(self, name):
        return partial(in_worker, getattr(self.vault, name))


def in_worker(call, *arguments, **options):
    with ThreadPoolExecutor(1) as worker:
        return worker.submit(call, *arguments, **options).result()


class InWorker(Vault):
    def status(self, **options):
        return in_worker(super().status, **options)


def public_methods(vault):
    names = (name for name in vars(Vault) if not name.startswith("_"))
    return SimpleNamespace(**{name: partial(in_worker, getattr(vault, name)) for name in names})


WRAPPERS = {
    "none": open_vault,
    "subclass": lambda served, **options: open_vault(served, kind=Caching, **options),
    "worker thread": lambda served, **options: open_vault(served, kind=InWorker, **options),
    "proxy": lambda served, **options: CachingProxy(open_vault(served, **options)),
}
PUBLIC = {"public": lambda served, **options: public_methods(open_vault(served, **options))}


@pytest.mark.parametrize("wrapper", WRAPPERS | PUBLIC)
def test_disabling_through_a_wrapper_deletes_the_key(tmp_path, served, wrapper):
    def make(state_file):
        return (WRAPPERS | PUBLIC)[wrapper](served, state_file=state_file)

    with Backup(tmp_path / "copies", tmp_path / "phone", vault=make) as app:
        app.enable_with_password(PASSWORD)
        assert app.disable(delete_copies=True, delete_vault_key=True).record_deleted
    assert served.vault.active is None


@pytest.mark.parametrize("wrapper", WRAPPERS)
def test_a_wrapper_around_a_real_vault_believes_no_single_node(tmp_path, served, wrapper):
    """The first node that is asked hides the key."""
    vault, readers = served.vault, []
    empty = HonestVault(key_seed=vault.key_seed)
    empty.record_id, empty.receipt = vault.record_id, vault.receipt
    Client(vault, None).register()

    def serve(node, method, path, *rest):
        if path == "/v1/record":
            readers.append(node)
        return HonestVault.serve(
            empty if [node] == readers[:1] else vault, node, method, path, *rest
        )

    def make(state_file):
        return WRAPPERS[wrapper](served, state_file=state_file)

    vault.serve = serve
    with (
        Backup(tmp_path / "copies", tmp_path / "phone", vault=make) as app,
        pytest.raises(AlreadyEnabled),
    ):
        app.enable_with_password(PASSWORD)
