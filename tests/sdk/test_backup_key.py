"""Bad input for `quorumvault.backup_key`. clients/tests/test_screens.py tests its results."""

from __future__ import annotations

import pytest

from quorumvault import backup_key

KEY = bytes(range(32))
DIGITS = backup_key.format_digits(KEY)


def test_a_typo_is_located_and_never_gives_another_key():
    with pytest.raises(backup_key.MistypedDigits) as raised:
        backup_key.parse_digits(f"f{DIGITS[1:]}", [backup_key.key_id(KEY)])
    assert raised.value.positions == (1,)


@pytest.mark.parametrize(
    ("function", "arguments", "kind", "words"),
    [
        ("key_id", [KEY[1:]], ValueError, "32 bytes"),
        ("format_digits", [KEY.hex()], TypeError, "key must be"),
        ("confirm_digits", [DIGITS.encode(), KEY], TypeError, "text must be"),
        ("parse_digits", ["0" * 70_000, ["an id"]], ValueError, "only the 64 digits"),
        ("parse_digits", [DIGITS, None], ValueError, "key_ids is empty"),
        ("parse_digits", [DIGITS, [KEY]], TypeError, r"key_ids\[0\]"),
        ("create_password_check", ["", KEY], ValueError, "1 to 4096 bytes"),
        ("check_password", ["a password", KEY, b"short"], ValueError, "check is damaged"),
        ("check_password", ["a password", KEY, None], TypeError, "check must be"),
    ],
)
def test_bad_input_is_named(function, arguments, kind, words):
    with pytest.raises(kind, match=words):
        getattr(backup_key, function)(*arguments)
