"""The tests keep their layout: shared code is in tests/support, and each package is described."""

import ast
import re

from tests.support import ROOT

TESTS = ROOT / "tests"
OTHER_IMPORT = re.compile(r"^ *(?:from|import) (?:\.|tests\b(?!\.support\b)).*", re.MULTILINE)
"""An import from tests/ that does not name tests.support, also in a script inside a string."""


def test_shared_code_is_imported_only_from_the_support_package():
    wrong = [
        f"{path.relative_to(ROOT)}: {line}"
        for path in TESTS.rglob("*.py")
        for line in OTHER_IMPORT.findall(path.read_text(encoding="utf-8"))
    ]
    assert wrong == []


def test_every_folder_of_tests_is_a_package_with_a_docstring():
    for folder in {path.parent for path in TESTS.rglob("test_*.py")}:
        assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text())), folder
