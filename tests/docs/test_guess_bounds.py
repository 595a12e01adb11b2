"""The manual's figures and formulas for guesses are those of `bounds.most_guesses`."""

from __future__ import annotations

import math
import re
from fractions import Fraction
from itertools import pairwise, product

import pytest

from cluster.state_machine import restore
from quorumvault_admin.create import DEFAULT_LIMIT
from tests.support import ROOT
from tools.guess_search.bounds import Situation, guesses_after_restore, most_guesses

THREATS, CRYPTO, RESTORE = "THREAT_MODEL.md", "docs/spec/crypto.md", "docs/spec/restore.md"
WORDS = {3: "three", 9: "nine", 10: "ten"}
OLD_SENTENCE = (
    "With a forged log, replacing an honest node between two proofs gives the attacker more"
    " guesses. Each replacement adds at most 4 guesses with no compromised data center, 5 with"
    " one, and 10 with two."
)


def total(*, with_uncounted=True, limit=DEFAULT_LIMIT, **situation):
    return most_guesses(Situation(limit=limit, **situation), with_uncounted=with_uncounted)


def added_by(event, **situation):
    """The most that one more such event adds. The rounding repeats after three of them."""
    totals = [total(**situation, **{event: number}) for number in range(4)]
    return max(after - before for before, after in pairwise(totals))


def added_to_a_login(**situation):
    """The most that one more replacement adds to the guesses for each login."""
    logins = [added_by("proofs", **situation, replacements=number) for number in range(4)]
    return max(after - before for before, after in pairwise(logins))


def figures(function, *arguments, forged, between=" | "):
    """The figures for no, one and two compromised data centers."""
    found = (function(*arguments, forged_log=forged, compromised=c) for c in range(3))
    return between.join(map(str, found))


ONE_LIAR = {"forged_log": True, "compromised": 1}
FIRST, RESTORED = WORDS[total()], WORDS[added_by("restores")]

STATEMENTS = {
    (THREATS, "Attacks for more guesses"): [
        (
            f"first login, with an honest log | {figures(total, forged=False)} |"
            f" | The same with a forged log | {figures(total, forged=True)} |"
        ),
        (
            f"each restore, with an honest log | {figures(added_by, 'restores', forged=False)} |"
            f" | The same with a forged log | {figures(added_by, 'restores', forged=True)} |"
        ),
        f"honest node, with an honest log | {figures(added_by, 'replacements', forged=False)} |",
        (
            "forged log, before the owner's first login |"
            f" {figures(added_by, 'replacements', forged=True)} |"
        ),
        f"| With an honest log | {figures(added_by, 'proofs', forged=False)} |",
        f"| With a forged log | {figures(added_by, 'proofs', forged=True)} |",
        f"each replacement of an honest node | {figures(added_to_a_login, forged=True)} |",
        (
            "with one compromised data center and a forged log, four logins allow at most"
            f" {total(**ONE_LIAR, proofs=4)} guesses, or"
            f" {total(**ONE_LIAR, proofs=4, replacements=1)} if one node is replaced"
        ),
    ],
    (THREATS, "Old disks"): [
        f"evaluate {FIRST} guesses",
        f"evaluate {WORDS[total(old_disks=1) - total()]} more guesses",
        f"first login | {total(old_disks=1)} | {total(old_disks=2)} | no limit |",
        f"each login | {added_by('proofs', old_disks=1)} | {added_by('proofs', old_disks=2)} | no",
    ],
    (CRYPTO, "Bound"): [
        f"| L = {DEFAULT_LIMIT}, p = r = s = 0, c = 0, 1, 2 |",
        f"· g | {figures(total, forged=False, between=', ')} |",
        f"⌋ | {figures(total, forged=True, between=', ')} |",
    ],
    (RESTORE, "Bound"): [
        f"| L = {DEFAULT_LIMIT}, c = 0, 1, 2 |",
        f"| g | {figures(added_by, 'restores', forged=False, between=', ')} |",
        f"⌉ | {figures(added_by, 'restores', forged=True, between=', ')} |",
    ],
}
"""These sections have no other figures than these, and those of `NOT_A_BOUND`."""
NOT_A_BOUND = (
    r"\| compromised data centers \| 0 \| 1 \| 2 \|",
    r"if none is compromised \| 1 \| 2 \| 3 \|",
    r"\b(?:[Nn]odes?|step) \d(?:(?:,| and) \d)*",
    r"(?<!\S)\d\. ",  # the number of a step
    r"\d\.\d\.\d",  # a release
    r"\]\([^)]*\)",  # a link's target
    r"[35] − c|p \+ 1",  # noqa: RUF001 - the formulas have their own test
)

OTHER_STATEMENTS = {
    (THREATS, "Who attacks and what they get"): [f"| Make {FIRST} guesses, and replace"],
    (THREATS, "Attacks on a restore of the vault"): [
        f"| Make {RESTORED} more guesses",
        f"| Make {RESTORED} guesses in the old vault and another {RESTORED} in the new one",
        f"| Make {RESTORED} guesses at a key",
    ],
    ("README.md", "Limits"): [
        (
            f"one data center gets up to {total(**ONE_LIAR)} guesses at a user's password,"
            f" and up to {added_by('proofs', **ONE_LIAR)} more each time that user logs in"
        )
    ],
    ("docs/operate/disaster-recovery.md", "3. Load it at each site"): [
        (
            f"{RESTORED} more guesses for each account**, or"
            f" [up to {WORDS[added_by('restores', forged_log=True, compromised=2)]}]"
        )
    ],
    ("docs/internals/decisions.md", "23. The bounds for old disks and logins stay as they are"): [
        f"{added_by('proofs', **ONE_LIAR)} guesses instead of {added_by('proofs', compromised=1)}",
        f"the first {total(**ONE_LIAR)} guesses",
    ],
}


def section(page, heading):
    """The text below a heading, on one line."""
    text = (ROOT / page).read_text().split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return " ".join(text.split())


def figures_not_derived(text, statements):
    for statement in statements:
        text = text.replace(statement, " ")
    return re.findall(r"\d+", re.sub("|".join(NOT_A_BOUND), " ", text))


@pytest.mark.parametrize("place", STATEMENTS | OTHER_STATEMENTS, ids=" ".join)
def test_a_section_states_the_figures_of_the_bound(place):
    text = section(*place)
    assert [each for each in (STATEMENTS | OTHER_STATEMENTS)[place] if each not in text] == []


@pytest.mark.parametrize("place", STATEMENTS, ids=" ".join)
def test_a_section_about_the_bound_has_no_other_figure(place):
    assert figures_not_derived(section(*place), STATEMENTS[place]) == []


def test_the_sentence_that_a_replacement_adds_guesses_only_once_would_be_noticed():
    place = THREATS, "Attacks for more guesses"
    text = f"{section(*place)} {OLD_SENTENCE}"
    assert figures_not_derived(text, STATEMENTS[place]) == ["4", "5", "10"]


def formula(page, heading, row):
    """Return the formula in the second cell of a table's row, as a function of its symbols."""
    text = re.search(rf"\| {row}[^|]* \| ([^|]+) \|", section(page, heading))[1]
    python = {"−": "-", "·": "*", "⌊": "floor(", "⌋": ")", "⌈": "ceil(", "⌉": ")"}  # noqa: RUF001
    code = compile(text.translate(str.maketrans(python)), page, "eval")
    rounding = {"floor": math.floor, "ceil": math.ceil}
    return lambda **symbols: eval(code, rounding, symbols)  # noqa: S307 - it is our own page


@pytest.mark.parametrize("log", ["honest", "forged"])
def test_the_formulas_of_the_specification_give_the_bound(log):
    whole = formula(CRYPTO, "Bound", log)
    for_a_proof = formula(CRYPTO, "One proof", log)
    for_a_restore = formula(RESTORE, "Bound", log)
    for limit, c, r, p, s in product((1, 2, 7, 10), *[range(3)] * 4):
        symbols = {"L": Fraction(limit), "g": Fraction(guesses_after_restore(limit)), "c": c}
        case = {"limit": limit, "compromised": c, "replacements": r, "forged_log": log == "forged"}
        counted = case | {"with_uncounted": False}
        assert whole(**symbols, r=r, p=p, s=s) == total(**counted, proofs=p, restores=s)
        assert for_a_proof(**symbols, r=r) + c == added_by("proofs", **case, restores=s)
        assert for_a_restore(**symbols) == added_by("restores", **counted, proofs=p)


def test_the_bound_counts_the_guesses_that_the_product_leaves_after_a_restore():
    for limit in range(1, 3 * DEFAULT_LIMIT):
        assert guesses_after_restore(limit) == restore.guesses_after_restore(limit)


def test_an_old_disk_counts_as_a_compromised_data_center_without_its_uncounted_guesses():
    for c, disks in ((0, 1), (0, 2), (1, 1)):
        events = {"proofs": 2, "replacements": 1, "restores": 1, "with_uncounted": False}
        as_compromised = total(**events, compromised=c + disks, forged_log=True)
        assert total(**events, compromised=c, old_disks=disks) == as_compromised
