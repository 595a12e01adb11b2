"""Runs a test with both kinds of host of the core, if it depends on the kind."""

from __future__ import annotations

import inspect

import pytest

from tests.support.sdk.client import Client
from tests.support.sdk.rust_core import PythonCore, RustCore

HOSTS = {"python": PythonCore, "core": RustCore}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """The hosts differ in their defaults, and in what a client knows that is not `pinned`."""
    arguments = inspect.signature(metafunc.function).parameters
    if "each_client" in arguments or ("pinned" in arguments and "served" not in arguments):
        metafunc.parametrize("each_client", list(HOSTS), indirect=True)


@pytest.fixture(autouse=True)
def each_client(request):
    """Choose the host for every `Client` of the test, and return its name."""
    name = getattr(request, "param", "python")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Client, "implementation", HOSTS[name])
        yield name
