"""Reads the docstrings of fields, which Python keeps only in the source."""

from __future__ import annotations

import ast
import inspect
import itertools
from functools import cache
from importlib import import_module


@cache
def _classes(module_name: str) -> dict[str, ast.ClassDef]:
    tree = ast.parse(inspect.getsource(import_module(module_name)))
    return {each.name: each for each in tree.body if isinstance(each, ast.ClassDef)}


def statements(kind: type) -> list[ast.stmt]:
    """The body of a class."""
    return _classes(kind.__module__)[kind.__name__].body


def of_field(kind: type, name: str) -> str:
    """The docstring of a field of the class or of a base, on one line; empty if it has none."""
    for base in kind.__mro__:
        if name in inspect.get_annotations(base):
            for pair in itertools.pairwise(statements(base)):
                match pair:
                    case ast.AnnAssign(target=target), ast.Expr(value=ast.Constant(value=text)):
                        if ast.unparse(target) == name:
                            return " ".join(text.split())
    return ""
