"""Whether the vault still has the backup key under its password.

Another device of the account can delete or replace the vault's record, and too many wrong guesses
destroy it. This device does not notice, because it has the key itself; but if it is lost then, the
backup is lost. So the vault is asked now and then for the record's status, which costs no guess.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from msgspec import Struct

from quorumvault.errors import VaultError
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault import RecordStatus
    from quorumvault.backup.key.lazy_vault import LazyVault

Answer: TypeAlias = Literal[
    "held", "gone", "exhausted", "replaced", "reverted", "move-due", "moved"
]
LockCode: TypeAlias = Answer | Literal["unknown"]

OTHER_REGISTRATION: Final = frozenset({"replaced", "reverted", "moved"})
"""With these answers, the vault's password may not be the one that this device knows."""

KEY_LOST: Final = frozenset({"gone", "exhausted", "reverted"})
"""With these answers, the backups may be lost with this device until its owner repairs the lock."""

ASK_TIMEOUT_S: Final = 5.0
"""How long a backup waits for the vault. At a round trip of 300 ms, the answer takes 2 s."""

WARNINGS: Final[dict[LockCode, str]] = {
    "gone": (
        "The vault no longer has the key of this backup: if you lose this device, no password opens"
        " the backup. Change the password on this device, which locks the key again. If another"
        " device has switched to the 64 digits, you can switch this one to them instead."
    ),
    "exhausted": (
        "All guesses at the password are used, and the vault destroys the key: if you lose this"
        " device, no password opens the backup. Change the password on this device, which locks the"
        " key again."
    ),
    "replaced": (
        "Another device has changed the password or the key of this account in the vault: the"
        " password that was set here no longer opens the backup. Recover the key with the new one;"
        " after that you can change the password on this device."
    ),
    "reverted": (
        "The vault was restored from a backup, and may have gone back to an earlier password or"
        " key: if you lose this device, your password may not open the backup. Change the password"
        " on this device; it may be the same one. If another device has set the newest password or"
        " key, first try to recover the key here with that password."
    ),
    "move-due": (
        "The vault is being replaced by a new one. Your password still opens the backup. Recover"
        " the key once on this device, which moves it, before the old vault is switched off."
    ),
    "moved": (
        "Another device has moved this account to the new vault. Recover the key once on this"
        " device, to check that your password still opens this backup."
    ),
}
"""What to tell the user, with the next step."""


class LastAnswer(Struct, frozen=True, forbid_unknown_fields=True):
    """What the vault last said of the key, as the profile keeps it; `at_s` is Unix time."""

    answer: Answer
    at_s: int


@dataclass(frozen=True, slots=True)
class KeyLock:
    """Whether the vault still holds this device's key.

    Attributes:
        code: "held" means that the vault has the key, and "gone" that it has no key for this
            account. "exhausted" means that all guesses are used. "replaced" means that another
            device has registered since. "reverted" means that a restore of the vault undid the last
            change of password or key. "move-due" means that the key is still in the previous vault,
            and "moved" that another device has moved it. "unknown" means that the vault gave no new
            answer, and its last answer was "held".
        known_s: when the vault last answered (Unix time); None if it never did.
        warning: what the user should know and do; None for "held" and "unknown".
        no_answer: why the vault did not answer this time; None if it did or was not asked.

    """

    code: LockCode
    known_s: int | None
    warning: str | None = None
    no_answer: str | None = None


def held_now() -> LastAnswer:
    """The answer of a vault that has just registered or returned the key."""
    return LastAnswer("held", int(time.time()))


def ask_vault(
    vault: LazyVault, is_ours: Callable[[RecordStatus], bool], known: str | None
) -> LastAnswer | str | None:
    """Ask whether the vault has a registration that locks our key; costs no guess.

    Args:
        vault: the account's vault.
        is_ours: whether the active registration locks our key.
        known: the newest registration that this device knows, in hexadecimal.

    Returns:
        The answer, an error message if the request failed, or None if there is no vault.

    """
    if not vault.configured:
        return None
    try:
        status = vault.open().status(timeout_s=ASK_TIMEOUT_S)
    except (VaultError, InputError) as error:
        return str(error)
    except Exception as error:  # noqa: BLE001 - from the app's functions that open the vault and
        return type(error).__name__  # make tokens; a complete backup must still be reported
    return LastAnswer(judge(status, is_ours, known), int(time.time()))


def judge(
    status: RecordStatus, is_ours: Callable[[RecordStatus], bool], known: str | None
) -> Answer:
    """What the vault's status means for our key."""
    if status.registration_id is None:
        return "exhausted" if status.state == "locked" else "gone"
    # Check this before `is_ours`, which also accepts an old registration with an old password.
    if status.restored and status.registration_id.hex() != known:
        return "reverted"
    if not is_ours(status):
        return "moved" if status.move == "elsewhere" else "replaced"
    if status.state != "active":
        return "exhausted"
    return "move-due" if status.move in {"due", "unfinished"} else "held"


def may_be_last_copy(lock: KeyLock, has_successor: Callable[[], bool]) -> bool:
    """Whether backups may be lost with this device's copy of its key.

    Only a guess tells another device's new password from its new key. `has_successor` says whether
    the storage shows a new key, which then opens or erases the backups there.
    """
    return lock.code in KEY_LOST or (lock.code in OTHER_REGISTRATION and not has_successor())


def describe_lock(answer: LastAnswer | str | None, last: LastAnswer | None) -> KeyLock:
    """Describe the result of `ask_vault`; if the vault did not answer, use its `last` answer."""
    if isinstance(answer, LastAnswer):
        return KeyLock(answer.answer, answer.at_s, WARNINGS.get(answer.answer))
    if last is None:
        return KeyLock("unknown", None, None, answer)
    code: LockCode = "unknown" if last.answer == "held" else last.answer
    return KeyLock(code, last.at_s, WARNINGS.get(code), answer)
