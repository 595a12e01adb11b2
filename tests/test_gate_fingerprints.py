"""Which change of this repository voids which results of the gate."""

import re

import pytest

from tests.support import ROOT
from tests.support.gate_repository import RECORD, shell
from tools.runs import fingerprints
from tools.runs.fingerprints import Fingerprints, matches
from tools.runs.parts import GATE

pytestmark = pytest.mark.slow

MARK = "pytest.mark." + "gate"  # In one piece, it would make this a file of the gate.
PROSE, BLOCK = "Prose with `make up`.", "```sh\ntrue\n```"
NOT_RUN = {
    "sites": {"docs/operate/audit.md"},
}
"""The pages that only other tests in the files of a part run."""


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    folder = tmp_path_factory.mktemp("clone")
    files = "git -c safe.directory='*' ls-files -z --cached --others --exclude-standard"
    shell(
        f"{files} | tar -c --null --ignore-failed-read -T- | tar -xC {folder} --no-same-owner", ROOT
    )
    shell("git init -q; commit", folder)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(fingerprints, "ROOT", folder)
        yield folder


def hashes():
    found = Fingerprints("HEAD")
    return {("product", found.product), *((part.name, found.of_part(part)) for part in GATE)}


@pytest.mark.parametrize(
    ("path", "line", "voided"),
    [
        ("node/node.py", "#", "product"),
        ("deploy/prometheus/rules.yml", "#", "product"),
        ("clients/core/src/lib.rs", "//", "product"),
        ("requirements/runtime.lock", "#", "product"),
        ("a-new-file", "", "product"),
        ("tests/deploy/test_site.py", "#", "sites"),
        ("tests/deploy/test_compose.py", "#", "compose test-all"),
        ("tests/cluster/test_store.py", "#", "test-all"),
        ("tests/backup/test_new.py", f"pytestmark = {MARK}", "backups"),
        ("docs/operate/disaster-recovery.md", BLOCK, "sites"),
        ("docs/reference/local.md", PROSE, "sites"),
        ("docs/operate/disaster-recovery.md", PROSE, ""),
        ("tests/deploy/test_compose_release.py", "#", ""),
        ("tests/support/waiting.py", "#", ""),
        (RECORD, "", ""),
    ],
)
def test_a_change_voids_only_what_it_concerns(clone, path, line, voided):
    before = hashes()
    with (clone / path).open("a") as file:
        file.write(f"{line}\n")
    shell("commit", clone)
    assert sorted(name for name, _ in hashes() - before) == voided.split()


def test_each_part_names_existing_files_and_the_pages_that_its_tests_open(clone):
    found = Fingerprints("HEAD")
    for part in GATE:
        own = found.own_files(part)
        assert [each for each in part.reads if not any(matches(x, [each]) for x in own)] == []
        if part.mark:  # Most pages that `test-all` opens are checked, and not run.
            code = "".join((clone / each).read_text() for each in own if each.endswith(".py"))
            opened = re.findall(r'(?:\(\s*|[/=] )"(README\.md|docs/[\w/-]+\.\w+)"', code)
            assert set(opened) - set(own) == NOT_RUN.get(part.name, set()), part.name
