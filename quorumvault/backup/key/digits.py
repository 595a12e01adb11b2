"""The 64 digits: a backup key for people to write down, and the location of typing errors in it.

A key is shown in 16 groups of four. When it is typed back, only the digits matter: not case, spaces
and punctuation, nor a label or line numbers, and an o counts as a zero, an l or i as a one. An
error is reported by its position, never with the digit (I11). A new device has no right digits to
compare with. But the storage names a backup by a hash of its key, so a key with one or two typing
errors can be found by testing all similar keys.
"""

from __future__ import annotations

import unicodedata
from dataclasses import dataclass
from itertools import chain, takewhile
from typing import TYPE_CHECKING, Final, Literal

from quorumvault.backup.errors import MistypedDigits
from quorumvault.backup.key.key_store import KEY_BYTES
from quorumvault.backup.key.similar_keys import (
    DIGITS,
    GROUP,
    GROUPS_IN_LINE,
    HEX,
    UNREADABLE,
    other_groups,
    similar_keys,
    split_groups,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

GROUPS: Final = DIGITS // GROUP

MAX_TYPED: Final = 2 * DIGITS
"""Longer input is not searched for typing errors."""

MAX_NAMED: Final = 8
"""The most positions that an error message names."""

_LOOKALIKES: Final = {"o": "0", "l": "1", "i": "1"}


def show_digits(key: bytes) -> str:
    """The key (32 bytes) as four lines of four groups of four lower-case hexadecimal digits.

    Raises:
        ValueError: not 32 bytes.

    """
    if len(key) != KEY_BYTES:
        raise ValueError(f"a backup key has {KEY_BYTES} bytes")
    groups = split_groups(key.hex())
    lines = range(0, len(groups), GROUPS_IN_LINE)
    return "\n".join(" ".join(groups[at : at + GROUPS_IN_LINE]) for at in lines)


def read_digits(text: str) -> bytes:
    """The key with these digits.

    Raises:
        MistypedDigits: the text does not have 64 digits from 0-9 and a-f; `positions` are those of
            invalid characters.

    """
    typed = normalize(text)
    invalid = tuple(index + 1 for index, digit in enumerate(typed) if digit == UNREADABLE)
    if invalid and len(typed) <= MAX_TYPED:
        places, verb = _some([*map(_place, invalid)]), "is" if len(invalid) == 1 else "are"
        raise MistypedDigits(f"{places} {verb} not one of 0-9 and a-f", positions=invalid)
    if len(typed) != DIGITS:
        raise MistypedDigits(_wrong_length(len(typed)))
    return bytes.fromhex(typed)


def compare(typed: str, right: bytes) -> MistypedDigits | None:
    """The errors in the typed digits of a known key; None if they are right.

    `positions` are those in the right key: of a wrong digit, of both swapped digits, of a missing
    digit (if its neighbours are equal, of any of them), of the digit before an extra one, or of all
    digits of exchanged groups.
    """
    expected = right.hex()
    if expected in _readings(typed):
        return None
    digits = normalize(typed)
    if not digits or len(digits) > MAX_TYPED:
        return MistypedDigits(_wrong_length(len(digits)))
    whole_groups = len(digits) % GROUP == 0
    if whole_groups and (found := _compare_groups(split_groups(digits), split_groups(expected))):
        return found
    errors = _align(digits, expected)
    named = _some([*map(_describe, errors)])
    positions = sorted({position for error in errors for position in _positions(error)})
    return MistypedDigits(f"the digits are not right: {named}", positions=tuple(positions))


def locate(text: str, matches: Callable[[bytes], bool]) -> bytes | MistypedDigits:
    """Return the typed key if `matches` accepts it, or else an error that locates the typos.

    The typos are found by searching for a similar key that `matches` accepts.

    Groups in another order, or one that was typed twice, are put right. Beyond that it tries keys
    with: one or two wrong digits; two neighbours swapped; one or two missing; one or two extra; one
    missing and one extra; one extra and one wrong; a group missing; and up to three invalid
    characters. That is at most about 1,200,000 calls of `matches`, with 32 bytes each, and nearly
    always under 1,300.

    Returns:
        The key; or the error, without `positions` if no similar key matches.

    """
    typed = normalize(text)
    for digits in chain(_readings(text), other_groups(typed)):
        if _is_key(digits) and matches(key := bytes.fromhex(digits)):
            return key
    for digits in similar_keys(typed):
        key = bytes.fromhex(digits)
        if matches(key):
            return compare(text, key) or key
    try:
        read_digits(text)
    except MistypedDigits as mistake:
        return mistake
    return MistypedDigits("neither these 64 digits nor any similar ones belong to a backup here")


# ---------------------------------------------------------------- typing a part again


def groups_to_retype(typed: str, mistake: MistypedDigits) -> Sequence[int]:
    """The groups (from 1) to type again, so that `retype` gives the whole key; empty for all."""
    groups = sorted({(position - 1) // GROUP + 1 for position in mistake.positions})
    if groups and len(normalize(typed)) != DIGITS:
        return range(groups[0], groups[-1] + 1)  # the groups in between may be shifted
    return groups


def retype(typed: str, groups: Mapping[int, str]) -> str:
    """Return the typed digits with some groups replaced; `groups` has the new text by number."""
    digits, first, last = normalize(typed), min(groups), max(groups)
    after = (GROUPS - last) * GROUP
    old = split_groups(digits[(first - 1) * GROUP : len(digits) - after])
    new = (
        groups[group] if group in groups else old[group - first] for group in range(first, last + 1)
    )
    return "".join((digits[: (first - 1) * GROUP], *new, digits[len(digits) - after :]))


def is_complete(text: str) -> bool:
    """Whether the text has enough digits for a key, not counting labels."""
    readings = _plain_readings(_tokens(text))
    return any(map(_is_key, readings)) or min(map(len, readings)) >= DIGITS


# ---------------------------------------------------------------- reading


@dataclass(frozen=True, slots=True)
class _Token:
    """A run of typed letters and digits with no separator in it.

    Attributes:
        digits: in lower case, with a question mark for each invalid character.
        is_word: it has only letters, and some of them are not digits, as in "Key"; or it is in a
            line that has such a word and no decimal digit.
        is_label: a colon follows.
    """

    digits: str
    is_word: bool
    is_label: bool


def normalize(text: str) -> str:
    """Only the digits, in lower case, with a question mark for each invalid character.

    Labels and line numbers are left out if that brings the number of digits closer to 64.
    """
    return min(_plain_readings(_tokens(text)), key=_distance)


def _distance(digits: str) -> tuple[int, int]:
    return abs(len(digits) - DIGITS), digits.count(UNREADABLE)


def _is_key(digits: str) -> bool:
    return _distance(digits) == (0, 0)


def _readings(text: str) -> list[str]:
    """Return the strings of digits that the typed text may stand for, the most likely first."""
    tokens = _tokens(text)
    plain = sorted(_plain_readings(tokens), key=_distance)
    cells = [token.digits for token in tokens if not token.is_word]
    if len(cells) == GROUPS and max(map(len, cells)) <= GROUP:
        # Spreadsheets drop leading zeros.
        plain.append("".join(cell.zfill(GROUP) for cell in cells))
    return [*dict.fromkeys(plain)]


def _plain_readings(tokens: Sequence[_Token]) -> list[str]:
    digits = [token for token in tokens if not token.is_word]
    unlabelled = [token for token in digits if not token.is_label]
    readings = (tokens, digits, _without_numbers(digits), unlabelled, _without_numbers(unlabelled))
    return ["".join(token.digits for token in reading) for reading in readings]


def _without_numbers(tokens: Iterable[_Token]) -> list[_Token]:
    """Remove the numbering of lines or groups: 1, 2, 3 and so on."""
    left: list[_Token] = []
    number = 1
    for token in tokens:
        if token.digits.lstrip("0") == str(number) and len(token.digits) < GROUP:
            number += 1
        else:
            left.append(token)
    return left


def _tokens(text: str) -> list[_Token]:
    """The letters and digits of the text, without what separates them."""
    lines = unicodedata.normalize("NFKC", text).splitlines()
    return [token for line in lines for token in _tokens_of_line(line)]


def _tokens_of_line(line: str) -> list[_Token]:
    runs: list[tuple[str, bool]] = []  # letters and digits, and whether a colon follows
    run = ""
    for character in f"{line} ":
        category = unicodedata.category(character)
        if category[0] in "LN" or character in "?\N{REPLACEMENT CHARACTER}":
            run += character
        elif category != "Cf" and run:  # invisible format characters are not separators
            runs.append((run, character == ":"))
            run = ""
    digits = ["".join(map(_digit, run)) for run, _ in runs]
    words = [
        UNREADABLE in each and run.isalpha() for each, (run, _) in zip(digits, runs, strict=True)
    ]
    is_title = any(words) and not any(character.isdecimal() for character in line)
    return [
        _Token(each, is_title or is_word, is_label)
        for each, is_word, (_, is_label) in zip(digits, words, runs, strict=True)
    ]


def _digit(character: str) -> str:
    """Convert a typed character to a hexadecimal digit, or to "?" if it stands for none.

    Decimal digits of other scripts are converted too, because some keyboards produce them.
    """
    value = unicodedata.decimal(character, None)
    digit = character.lower() if value is None else str(value)
    digit = _LOOKALIKES.get(digit, digit)
    return digit if len(digit) == 1 and digit in HEX else UNREADABLE


def _wrong_length(length: int) -> str:
    if length == 0:
        return f"no digits were typed; the key has {DIGITS}, in {GROUPS} groups of {GROUP}"
    extra = length - DIGITS
    what = f"{extra} too many" if extra > 0 else f"{-extra} are missing"
    if extra == -1:
        what = "one is missing"
    return f"{length} digits were typed, the key has {DIGITS}: {what}"


def _place(position: int) -> str:
    group, digit = divmod(position - 1, GROUP)
    return f"group {group + 1}, digit {digit + 1}"


def _some(texts: Sequence[str]) -> str:
    named, more = "; ".join(texts[:MAX_NAMED]), len(texts) - MAX_NAMED
    return f"{named}; and {more} more" if more > 0 else named


# ---------------------------------------------------------------- comparing


_Kind = Literal["wrong", "swapped", "missing", "extra"]


@dataclass(frozen=True, slots=True)
class _Error:
    """A typing error; `position` counts from 1 in the right key, 0 is before its first digit."""

    kind: _Kind
    position: int


def _positions(error: _Error) -> tuple[int, ...]:
    if error.kind == "swapped":
        return (error.position, error.position + 1)
    return (max(error.position, 1),)


def _describe(error: _Error) -> str:
    match error.kind:
        case "wrong":
            return f"{_place(error.position)} is wrong"
        case "swapped":
            return f"{_place(error.position)} and {_place(error.position + 1)} are swapped"
        case "missing":
            return f"{_place(error.position)} is missing"
        case "extra" if error.position == 0:
            return "one digit too many at the beginning"
        case "extra":
            return f"one digit too many after {_place(error.position)}"


def _align(typed: str, right: str) -> list[_Error]:
    """The fewest errors that turn `right` into `typed` (optimal string alignment)."""
    start = _common_prefix(typed, right)
    typed, right = typed[start:], right[start:]
    end = _common_prefix(typed[::-1], right[::-1])
    typed, right = typed[: len(typed) - end], right[: len(right) - end]
    cost = [[0] * (len(typed) + 1) for _ in range(len(right) + 1)]
    for i in range(len(right) + 1):
        for j in range(len(typed) + 1):
            cost[i][j] = min(
                (cost[x][y] + weight for x, y, weight, _ in _steps(right, typed, i, j)), default=0
            )
    errors: list[_Error] = []
    i, j = len(right), len(typed)
    while (i, j) != (0, 0):
        steps = _steps(right, typed, i, j)
        x, y, _, kind = next(s for s in steps if cost[s[0]][s[1]] + s[2] == cost[i][j])
        if kind is not None:
            errors.append(_Error(kind, start + (i - 1 if kind == "swapped" else i)))
        i, j = x, y
    return errors[::-1]


def _compare_groups(typed: list[str], right: list[str]) -> MistypedDigits | None:
    """Return an error if groups of four digits are out of order, or one is missing or extra."""
    if sorted(typed) == sorted(right):
        wrong = [at for at, group in enumerate(typed) if group != right[at]]
        named = ", ".join(str(at + 1) for at in wrong[:-1])
        text = (
            f"the digits are right, but groups {named} and {wrong[-1] + 1} are in the wrong order"
        )
    elif missing := [at for at in range(len(right)) if [*right[:at], *right[at + 1 :]] == typed]:
        wrong = missing[:1]
        text = f"group {wrong[0] + 1} is missing"
    elif extra := [at for at in range(len(typed)) if [*typed[:at], *typed[at + 1 :]] == right]:
        wrong = [max(extra[-1] - 1, 0)]
        text = f"one group too many after group {wrong[0] + 1}"
    else:
        return None
    positions = (at * GROUP + digit for at in wrong for digit in range(1, GROUP + 1))
    return MistypedDigits(text, positions=tuple(positions))


def _common_prefix(first: str, second: str) -> int:
    pairs = zip(first, second, strict=False)
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], pairs))


def _steps(right: str, typed: str, i: int, j: int) -> list[tuple[int, int, int, _Kind | None]]:
    """The ways to reach cell (i, j) of the alignment: previous cell, cost and typing error."""
    steps: list[tuple[int, int, int, _Kind | None]] = []
    if i and j:
        same = right[i - 1] == typed[j - 1]
        steps.append((i - 1, j - 1, 0 if same else 1, None if same else "wrong"))
    if i > 1 and j > 1 and right[i - 2 : i] == typed[j - 1] + typed[j - 2]:
        steps.append((i - 2, j - 2, 1, "swapped"))
    if i:
        steps.append((i - 1, j, 1, "missing"))
    if j:
        steps.append((i, j - 1, 1, "extra"))
    return steps


def check_digits(typed: str, key: bytes) -> None:
    """Raise MistypedDigits unless these are the digits of the key."""
    error = compare(typed, key)
    if error is not None:
        raise error
