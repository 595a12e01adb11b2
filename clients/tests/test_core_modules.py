"""The modules of the Rust core import each other without a circle, so each can be read alone."""

from __future__ import annotations

import graphlib
import re

import pytest

from tests.support import ROOT

SOURCE = ROOT / "clients/core/src"


@pytest.mark.parametrize(("folder", "prefix"), [("", "crate"), ("flows", "super")])
def test_no_modules_import_each_other(folder, prefix):
    files = {path.stem: path for path in (SOURCE / folder).glob("*.rs")}
    imports = {}
    for name, path in files.items():
        code = re.sub(r"//.*", "", path.read_text())
        used = re.findall(rf"\b{prefix}::(\w+|\{{[^;]*)", code)
        names = {word for each in used for word in re.findall(r"(?<!:)\b\w+", each)}
        imports[name] = names & files.keys() - {name}
        assert not folder or names <= files.keys(), f"{name} uses an item of mod.rs"
    assert len(list(graphlib.TopologicalSorter(imports).static_order())) == len(files) > 10
