"""All files agree on the version, and on the commits of the earlier releases."""

from __future__ import annotations

import re

import pytest

from quorumvault._constants import VERSION
from tests.support import ROOT
from tests.support.releases import COMMITS

NUMBER = r"(\d+\.\d+\.\d+)"
ASSIGNED = f'^version = "{NUMBER}"'
PLACES = [
    ("pyproject.toml", ASSIGNED),
    ("Cargo.toml", ASSIGNED),
    ("Cargo.lock", rf'^name = "quorumvault.*\n{ASSIGNED}'),
    ("clients/kotlin/build.gradle.kts", ASSIGNED),
    ("clients/kotlin/android/build.gradle.kts", ASSIGNED),
    ("clients/kotlin/src/main/kotlin/quorumvault/Core.kt", f'VERSION = "{NUMBER}"'),
    ("clients/swift/Sources/Quorumvault/Core.swift", f'let version = "{NUMBER}"'),
    ("clients/typescript/package.json", f'"version": "{NUMBER}"'),
    ("clients/typescript/src/version.ts", f'VERSION = "{NUMBER}"'),
    ("deploy/client/pyproject.toml", ASSIGNED),
    ("deploy/helm/quorumvault/Chart.yaml", f"^version: {NUMBER}"),
    ("deploy/image/Dockerfile", f'image.version="{NUMBER}"'),
    ("docs/**/*.md", f"quorumvault[a-z-]*[_-]{NUMBER}"),
    ("docs/apps/kotlin.md", f"quorumvault-android:{NUMBER}"),
    ("clients/swift/README.md", f'from: "{NUMBER}"'),
    ("docs/internals/releasing.md", f"`v{NUMBER}`"),
]


@pytest.mark.parametrize(("files", "pattern"), PLACES, ids=[files for files, _ in PLACES])
def test_a_file_names_the_version_of_the_program(files, pattern):
    text = "\n".join(path.read_text() for path in ROOT.glob(files))
    assert set(re.findall(pattern, text, re.MULTILINE)) == {VERSION}


@pytest.mark.slow
def test_the_changelog_has_this_version_and_then_each_release_with_its_commit():
    text = (ROOT / "CHANGELOG.md").read_text()
    assert re.findall(f"^## {NUMBER}", text, re.MULTILINE) == [VERSION, *reversed(COMMITS)]
    assert dict(re.findall(rf"## {NUMBER}\n\n.*release is commit (\w+)", text)) == COMMITS
