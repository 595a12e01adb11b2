"""The wheel leaves out the developers' tools, and has everything that its own modules import."""

import tomllib
from fnmatch import fnmatch

import grimp
import pytest

from tests.support import ROOT

MATURIN = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["maturin"]
EXCLUDED = [each["path"] for each in MATURIN["exclude"] if isinstance(each, dict)]


def is_excluded(module: str) -> bool:
    path = module.replace(".", "/")
    files = (f"{path}.py", f"{path}/__init__.py")
    return any(fnmatch(file, pattern) for file in files for pattern in EXCLUDED)


def test_every_excluded_path_exists():
    assert [each for each in EXCLUDED if not any(ROOT.glob(each))] == []


@pytest.mark.slow
def test_no_module_of_the_wheel_imports_an_excluded_one():
    """The graph also has the imports inside functions, which is how commands import `chaos`."""
    graph = grimp.build_graph(*MATURIN["python-packages"], cache_dir=None)
    excluded = set(filter(is_excluded, graph.modules))
    assert "chaos.bugbank" in excluded
    importers = {
        each for module in excluded for each in graph.find_modules_that_directly_import(module)
    }
    assert importers - excluded == set()
