"""The integration guide is short and sorts every error, and the manual has each SDK's options."""

from __future__ import annotations

import inspect
import re

import pytest

import quorumvault
from tests.support import ROOT

MAX_GUIDE_WORDS = 1000
GUIDE, SHARED = ((ROOT / f"docs/apps/{name}.md").read_text() for name in ("integrate", "sdks"))
FOR_NO_APP = {"hazmat_identity_ksf", "since"}
"""Only tests and backends pass these."""


def python_options():
    methods = (each for name, each in inspect.getmembers(quorumvault.Vault) if name[0] != "_")
    parameters = (each for one in methods for each in inspect.signature(one).parameters.values())
    return {each.name for each in parameters if each.kind is each.KEYWORD_ONLY} - FOR_NO_APP


def declared(pattern, folder, *files):
    text = "".join((ROOT / "clients" / folder / name).read_text() for name in files)
    return set(re.findall(pattern, text))


OPTIONS = {
    "python": python_options(),
    "typescript": declared(
        r"(?m)^  (\w+)\?: ", "typescript/src", "options.ts", "digits.ts", "streams.ts", "passkey.ts"
    ),
    "kotlin": declared(
        r"(\w+): (?:Boolean|[\w<>]+\??(?= = ))[,) ]",
        "kotlin/src/main/kotlin/quorumvault",
        "Vault.kt",
        "BackupKey.kt",
    ),
    "swift": declared(
        r"(?<!let )\b(\w+): (?:Bool|[\w\[\]]+\??(?= = ))[,) \n]",
        "swift/Sources/Quorumvault",
        "Vault.swift",
        "BackupKey.swift",
    ),
}


def test_the_guide_has_at_most_a_thousand_words_with_its_code():
    assert len(GUIDE.split()) <= MAX_GUIDE_WORDS


def test_the_guide_or_the_shared_page_names_each_error():
    public = (getattr(quorumvault, name) for name in quorumvault.__all__)
    errors = (each for each in public if inspect.isclass(each) and issubclass(each, Exception))
    assert [each for each in errors if f"`{each.__name__}`" not in GUIDE + SHARED] == []


@pytest.mark.parametrize("language", OPTIONS)
def test_the_manual_names_each_option(language):
    pages = SHARED + (ROOT / f"docs/apps/{language}.md").read_text()
    code = " ".join(re.findall(r"(?s)``+.*?``+|`[^`]+`", pages))
    assert {"replace", "final"} <= OPTIONS[language]
    assert OPTIONS[language] - set(re.findall(r"\w+", code)) == set()
