"""No module of the product imports itself through other modules.

import-linter finds the circles between the children of a package. This test also finds those that
pass through the `__init__.py` of a package.
"""

import tomllib
from graphlib import TopologicalSorter

import grimp

from tests.support import ROOT


def test_the_modules_can_be_ordered_so_that_each_imports_only_earlier_ones():
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    graph = grimp.build_graph(*settings["tool"]["importlinter"]["root_packages"], cache_dir=None)
    imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
    ordered = list(TopologicalSorter(imports).static_order())  # a CycleError names the circle
    assert "node.main" in ordered
