"""The hashes under which a result is recorded: one of the product, and one of a part's own tests.

They are computed from a commit, so a checkout's line endings and untracked files do not matter.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
from collections.abc import Iterable
from fnmatch import fnmatchcase

from tools import ROOT
from tools.runs.parts import TESTS_IN_OTHER_LANGUAGES, Part

NOT_PRODUCT = (
    "*.md",
    ".ci/*",
    ".github/*",
    ".gitignore",
    "clients/swift/Drivers/*",
    "clients/swift/Tests/*",
    "clients/kotlin/android/src/androidTest/*",
    "clients/tests/*",
    "deploy/release/accepted-advisories.txt",
    "deploy/release/commits.txt",  # A release keeps its verdict when it is added to this list.
    "docs/*",
    "mkdocs.yml",
    "requirements/dev.lock",
    "requirements/mutation.lock",
    "requirements/site.lock",
    "tests/*",
    "tools/*",
    *TESTS_IN_OTHER_LANGUAGES,
)
"""Tests, tools and prose. Every other file belongs to the product, so none can be forgotten."""
TEST_FILES = ("*/test_*.py", "*_trial.py")
_BLOCK = re.compile(r"(?ms)^ *```.*?^ *```")
_INLINE_CODE = re.compile(r"`[^`]+`")


def digest(*values: object) -> str:
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


def matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(path, pattern) for pattern in patterns)


def _git(*arguments: str) -> str:
    argv = ["git", *arguments]
    done = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if done.returncode != 1:  # `git grep` exits with 1 if it finds nothing.
        done.check_returncode()
    return done.stdout.decode(errors="surrogateescape")


class Fingerprints:
    def __init__(self, commit: str) -> None:
        self.commit = commit
        rows = (row.partition("\t") for row in _git("ls-tree", "-rz", commit).split("\0") if row)
        self.files = {path: entry for entry, _, path in rows}
        """The mode and the object id of each file."""
        self.product = digest([x for x in self.files.items() if not matches(x[0], NOT_PRODUCT)])
        self._with_gate_tests = self._containing(r"mark\.gate")
        self._without_short_tests = self._containing(r"^pytestmark.*mark\.(gate|platform|search)")

    def of_part(self, part: Part) -> str:
        return digest(part.command, [(path, self._content(path)) for path in self.own_files(part)])

    def own_files(self, part: Part) -> list[str]:
        """The files with the part's tests, and the further files that the part names."""
        return [each for each in self.files if matches(each, part.reads) or self._runs(part, each)]

    def _runs(self, part: Part, path: str) -> bool:
        if not matches(path, TEST_FILES) or not part.collects(path):
            return False
        return path in self._with_gate_tests if part.mark else path not in self._without_short_tests

    def _content(self, path: str) -> object:
        """Of a page, only the blocks count. A page without blocks has its commands inline."""
        if not path.endswith(".md"):
            return self.files[path]
        page = _git("cat-file", "blob", f"{self.commit}:{path}")
        return _BLOCK.findall(page) or _INLINE_CODE.findall(page)

    def _containing(self, pattern: str) -> set[str]:
        found = _git("grep", "--no-color", "-lzE", pattern, self.commit, "--", *TEST_FILES)
        return {each.partition(":")[2] for each in found.split("\0")}
