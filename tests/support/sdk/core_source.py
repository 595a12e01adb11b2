"""Reads constants from the core's source, for tests that compare a page or Python with them."""

from __future__ import annotations

import ast
import re

from tests.support import ROOT

SOURCE = ROOT / "clients/core/src"


def constant(file: str, name: str):
    """The value of a constant that is a number, or a list of numbers or texts."""
    found = re.search(rf"const {name}: [^=]+= ([^;]+);", (SOURCE / file).read_text())
    return ast.literal_eval(found[1])


def seconds(file: str, name: str) -> str:
    """A constant in milliseconds, as the manual writes it."""
    return f"{constant(file, name) / 1000:g} s"
