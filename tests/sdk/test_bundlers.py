"""A bundler needs no settings: it finds all of the SDK by following import statements."""

import ast

import pytest

import quorumvault
import quorumvault.backup
from tests.support import ROOT

FINDS_FILES = {"__file__", "__path__", "resources", "pkgutil"}


def file_of(module):
    path = ROOT.joinpath(*module.split("."))
    return next((f for f in (path / "__init__.py", path.with_suffix(".py")) if f.exists()), None)


def nodes_at_run_time(node):
    """Some bundlers, such as Nuitka, skip what only a type checker sees."""
    is_for_types = isinstance(node, ast.If) and ast.unparse(node.test).endswith("TYPE_CHECKING")
    is_for_types = is_for_types and not isinstance(node.test, ast.UnaryOp)
    yield node
    for child in node.orelse if is_for_types else ast.iter_child_nodes(node):
        yield from nodes_at_run_time(child)


def found_from(package):
    """The modules that import statements lead to, each with its nodes if it is ours."""
    found, waiting = {}, [package]
    while waiting:
        if (module := waiting.pop()) in found or not module:
            continue
        file = file_of(module)
        found[module] = list(nodes_at_run_time(ast.parse(file.read_text()))) if file else []
        waiting.append(module.rpartition(".")[0])
        for node in found[module]:
            if isinstance(node, ast.Import):
                waiting += [each.name for each in node.names]
            elif isinstance(node, ast.ImportFrom):
                waiting += [f"{node.module}.{each.name}" for each in node.names]
    return found


@pytest.mark.slow
@pytest.mark.parametrize("package", [quorumvault, quorumvault.backup], ids=lambda p: p.__name__)
def test_import_statements_lead_to_every_public_name(package):
    homes = {getattr(package, name).__module__ for name in package.__all__}
    assert homes - found_from(package.__name__).keys() == set()


@pytest.mark.slow
def test_import_statements_lead_to_the_module_that_older_pickles_name():
    assert "quorumvault._protocol" in found_from("quorumvault")


@pytest.mark.slow
def test_import_statements_lead_to_the_packages_of_the_storages():
    assert {"botocore.session", "webdav4.fsspec"} <= found_from("quorumvault.backup").keys()


@pytest.mark.slow
def test_the_sdk_does_not_look_for_its_own_files():
    for module, nodes in found_from("quorumvault.backup").items():
        names = {node.id for node in nodes if isinstance(node, ast.Name)}
        for node in nodes:
            if isinstance(node, ast.Import | ast.ImportFrom):
                names |= {each.name.rpartition(".")[2] for each in node.names}
                names.add((getattr(node, "module", "")).removeprefix("importlib."))
        assert not names & FINDS_FILES, module


def test_the_sdk_has_no_data_file():
    files = [each.relative_to(ROOT) for each in (ROOT / "quorumvault").rglob("*.*")]
    assert [each.name for each in files if ".py" not in each.name] == ["py.typed"]
