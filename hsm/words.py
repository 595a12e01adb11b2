"""A custodian's words as people write them down; errors name a word's place, never the word.

The first four letters of each word are enough. Any case, punctuation, numbered lists and columns
are accepted.
"""

from __future__ import annotations

import re
import unicodedata
from typing import TYPE_CHECKING, Final

from shamir_mnemonic import MnemonicError
from shamir_mnemonic.constants import (
    CHECKSUM_LENGTH_WORDS,
    CUSTOMIZATION_STRING_EXTENDABLE,
    RADIX_BITS,
)
from shamir_mnemonic.rs1024 import create_checksum
from shamir_mnemonic.share import Share
from shamir_mnemonic.wordlist import WORDLIST

from hsm.errors import WordsWrong

if TYPE_CHECKING:
    from collections.abc import Sequence

WORDS_PER_SHARE: Final = 33
PREFIX_LETTERS: Final = 4
"""SLIP-39 words differ in their first four letters."""

_INDEX: Final = {word[:PREFIX_LETTERS]: index for index, word in enumerate(WORDLIST)}
_HEADING: Final = re.compile(r"seat\W*\d+\W*custodian\W*\d+|^#(?! ?\d).*", re.MULTILINE)


def parse_share(text: str, where: str, earlier: Sequence[str] = ()) -> str:
    """Parse a custodian's typed words, and return the mnemonic with all words written in full.

    `earlier` has the mnemonics of the custodians before this one. The new mnemonic must belong to
    the same seat key, and differ from each of them.

    Raises:
        WordsWrong: the message names `where`, and the position of a single wrong word.
    """
    words = [word[:PREFIX_LETTERS] for word in _words(text)]
    if len(words) != WORDS_PER_SHARE:
        raise WordsWrong(f"{where} has {len(words)} words, not {WORDS_PER_SHARE}: read it again")
    if unknown := [place for place, word in enumerate(words, start=1) if word not in _INDEX]:
        raise _mistyped(where, unknown)
    indices = [_INDEX[word] for word in words]
    mnemonic = " ".join(WORDLIST[index] for index in indices)
    try:
        share = Share.from_mnemonic(mnemonic)
    except MnemonicError:
        raise _mistyped(where, _suspects(indices)) from None
    for other in map(Share.from_mnemonic, earlier):
        if other.group_parameters() != share.group_parameters():
            raise WordsWrong(f"{where} and the first share belong to different seats or ceremonies")
        if other.index == share.index:
            raise WordsWrong(f"{where} is given twice: give three different custodians' words")
    return mnemonic


def _words(text: str) -> list[str]:
    text = _HEADING.sub("", unicodedata.normalize("NFKC", text).lower())
    words = re.findall(r"[^\W\d_]+", text)
    numbers = [int(each) for each in re.findall(r"\d{1,3}", text)]
    if sorted(numbers) == list(range(1, len(words) + 1)):  # a card may have columns
        return [word for _, word in sorted(zip(numbers, words, strict=True))]
    return words


def _mistyped(where: str, places: Sequence[int]) -> WordsWrong:
    cause = f"word {', '.join(map(str, places))}" if places else "several words, or their sequence"
    return WordsWrong(f"{where} is mistyped ({cause}): read it again")


def _suspects(indices: list[int]) -> list[int]:
    """Return the positions, from 1, at which changing one word would fix a mnemonic's checksum.

    The checksum is linear, so the effects of a word's ten bits give those of all 1,024 words.
    """
    found = []
    for place, index in enumerate(indices):
        error = _checksum_error(indices)
        reachable = {error}
        for bit in range(RADIX_BITS):
            changed = [*indices[:place], index ^ (1 << bit), *indices[place + 1 :]]
            effect = _checksum_error(changed) ^ error
            reachable |= {each ^ effect for each in reachable}
        if error and 0 in reachable:
            found.append(place + 1)
    return found


def _checksum_error(indices: list[int]) -> int:
    end = -CHECKSUM_LENGTH_WORDS
    right = create_checksum(indices[:end], CUSTOMIZATION_STRING_EXTENDABLE)
    pairs = enumerate(zip(right, indices[end:], strict=True))
    return sum((one ^ other) << (RADIX_BITS * n) for n, (one, other) in pairs)
