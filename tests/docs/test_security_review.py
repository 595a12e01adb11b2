"""The reading order for a security review names the right files."""

import re

import pytest

from tests.support import ROOT

PAGE = (ROOT / "docs/internals/security-review.md").read_text()
CORE = set(re.findall(r"(?m)^\| `(\S+)` [^|]*\|[^|]*\|[^|]*\|$", PAGE))


def lines(name):
    return len((ROOT / name).read_text().splitlines())


@pytest.mark.parametrize("name", sorted(set(re.findall(r"`(\w+/[\w./]*)`", PAGE))))
def test_every_named_file_exists(name):
    assert (ROOT / name).exists()


@pytest.mark.parametrize("page", ["README.md", "docs/internals/security-review.md"])
def test_the_size_of_the_core_is_right_within_a_tenth(page):
    stated = re.search(r"limits guesses has about ([\d,]+) lines", (ROOT / page).read_text())[1]
    assert sum(map(lines, CORE)) == pytest.approx(int(stated.replace(",", "")), rel=0.1)


@pytest.mark.parametrize("rule", ["I1", "I2", "I6"])
def test_the_core_has_the_code_that_the_rules_name(rule):
    section = (ROOT / "docs/spec/rules.md").read_text().partition(f"## {rule} ")[2]
    code = section.partition("- Code:")[2].partition("- Tests:")[0]
    assert set() < set(re.findall(r"`(\S+\.(?:py|rs))`", code)) <= CORE


def test_only_the_listed_file_of_the_sdk_signs_proofs():
    sources = (ROOT / "clients/core/src/flows").glob("*.rs")
    assert [each.name for each in sources if "proof_message" in each.read_text()] == ["proof.rs"]


@pytest.mark.parametrize(
    "pattern",
    [
        "cluster/state_machine/*.py",
        "node/api/*.py",
        "clients/core/src/**/*.rs",
        "quorumvault_engines/protocol/src/*.rs",
    ],
)
def test_the_core_marks_every_file_that_cites_the_rule_against_free_resets(pattern):
    citing = {each for each in ROOT.glob(pattern) if re.search(r"\bI6\b", each.read_text())}
    marked = {ROOT / name for name in re.findall(r"(?m)^\| `(\S+)` .*\bI6\b", PAGE)}
    assert set() < citing <= marked
