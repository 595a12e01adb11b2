"""Sums up how a client prepares passwords, so that a change of a single byte is noticed."""

from __future__ import annotations

import hashlib
import re
import sys

from tests.support.sdk.core_source import SOURCE

SURROGATES = range(0xD800, 0xE000)
NEIGHBOURS = (
    "{}\u200c\u0628\u00a0",
    "\u0628\u200c{}\u00a0",
    "\u0628{}\u200c\u0628\u00a0",
    "{}\u200d\u00a0",
    "\u0375{}\u00a0",
    "{}\u05f3\u00a0",
    "{}\u30fb\u00a0",
    "{}\u0660\u00a0",
    "a\u0301{}\u0323",
)
"""Places where a rule of the profile, or the order of marks, depends on the letter. The no-break
space becomes a plain one only if the profile allows the text."""
WITHOUT_RULES = range(0x3400, 0xA000), range(0xAC00, 0xD7A4), range(0x20000, 0x110000)
"""Ideographs, syllables and private use. Only every hundredth of them gets neighbours."""


def digests(forms, stride: int) -> str:
    """A digest of the first form of each code point, and of the second one if Unicode 14 has it."""
    ranges = re.findall(r"(\w+)\.\.(\w+)", (SOURCE / "unicode-14.txt").read_text())
    too_new = {each for low, high in ranges for each in range(int(low, 16), int(high, 16) + 1)}
    digest = hashlib.sha256()
    for point in range(0, sys.maxunicode + 1, stride):
        if point in SURROGATES:
            continue
        if point in too_new:
            digest.update(forms(f"{chr(point)}\u00a0")[0])
            continue
        is_plain = point % 100 and any(point in each for each in WITHOUT_RULES)
        for text in ("{}", "{}\u00a0", *(() if is_plain else NEIGHBOURS)):
            digest.update(repr(forms(text.format(chr(point)))).encode())
    return digest.hexdigest()[:32]
