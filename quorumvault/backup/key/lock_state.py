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

from quorumvault.backup.key.lazy_vault import NEW_ACCOUNT
from quorumvault.backup.key.safety import MAX_SILENCE_S, Answer, Safety, SavedAnswer, assess
from quorumvault.errors import OtherAccount, VaultError
from quorumvault.storage.messages import Advising, Message, Remedy
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault import RecordStatus
    from quorumvault.backup.key.lazy_vault import LazyVault

LockCode: TypeAlias = Answer | Literal["unknown"]
Owner: TypeAlias = Literal["ours", "successor", "unknown"]
"""Whose key a registration holds: ours, a newer key that can decrypt ours, or an unknown one."""

OTHER_REGISTRATION: Final = frozenset({"replaced", "reverted", "moved"})
"""With these answers, the vault's password may not be the one that this device knows."""

ASK_TIMEOUT_S: Final = 5.0
"""How long a backup waits for the vault. At a round trip of 300 ms, the answer takes 2 s."""

_NO_VAULT: Final = "the app has not passed `vault` to `Backup`"
_RECOVER: Final = Remedy("recover-new-key", "Recover the key")
_LOCK_AGAIN: Final = Remedy(
    "lock-key-again", "change the password on this device, or switch to the 64 digits"
)
_OR_REPLACE: Final = Message(
    " If you do not know that password, ",
    Remedy("replace-vault-key", "change the password on this device and confirm the replacement"),
    ", which destroys the key in the vault.",
)
WARNINGS: Final[dict[LockCode, str]] = {
    "gone": Message(
        "The vault no longer has the key of this backup: if you lose this device, no password opens"
        " the backup. To protect the key again, ",
        _LOCK_AGAIN,
        ".",
    ),
    "exhausted": Message(
        "All guesses at the password are used, and the vault destroys the key: if you lose this"
        " device, no password opens the backup. To protect the key again, ",
        _LOCK_AGAIN,
        ".",
    ),
    "replaced": Message(
        "Another device has changed the password or the key of this account in the vault: if you"
        " lose this device, perhaps no password opens the backup. ",
        _RECOVER,
        " with the new password.",
        _OR_REPLACE,
    ),
    "reverted": Message(
        "The vault was restored from a backup, and may have gone back to an earlier password or"
        " key: if you lose this device, your password may not open the backup. ",
        _RECOVER,
        " if another device has set the newest password or key. Otherwise ",
        _LOCK_AGAIN,
        ". You may keep the same password.",
    ),
    "move-due": Message(
        "The vault is being replaced by a new one. Your password still opens the backup. ",
        _RECOVER,
        " once on this device, which moves it, before the old vault is switched off.",
    ),
    "moved": Message(
        "Another device has moved this account to the new vault, perhaps with another key. ",
        _RECOVER,
        " once on this device, to check that your password still opens this backup.",
        _OR_REPLACE,
    ),
    "other-account": Message(
        "The token belongs to another account than the one that has the key of this backup: if you"
        " lose this device, perhaps no password opens the backup. ",
        NEW_ACCOUNT,
        ".",
    ),
}
"""What to tell the user, with the next step."""
SUPERSEDED: Final = Message(
    "Another device has made a new key. ", _RECOVER, " with the new password."
)


class LastAnswer(Struct, frozen=True, forbid_unknown_fields=True):
    """What the vault last said of the key, as the profile keeps it; `at_s` is Unix time."""

    answer: SavedAnswer
    at_s: int


@dataclass(frozen=True, slots=True)
class Reply:
    """The vault's latest answer to the question whether it still has this device's key.

    `superseded` means that the vault holds a newer key, which opens this key's backups too.
    """

    answer: Answer
    superseded: bool = False

    def to_save(self) -> LastAnswer:
        """Return the answer to save in the profile.

        It is chosen so that `assess` later reaches the same verdict without reading the storage.
        """
        answer = "gone" if self.answer == "other-account" else self.answer
        is_safe = assess(self.answer, None, superseded=self.superseded) == "safe"
        return LastAnswer("held" if is_safe and self.superseded else answer, int(time.time()))


@dataclass(frozen=True, slots=True)
class KeyLock(Advising):
    """Whether the vault still holds this device's key.

    Attributes:
        code: "held" means that the vault has the key, and "gone" that it has no key for this
            account. "exhausted" means that all guesses are used. "replaced" means that another
            device has registered since, and the storage does not show that it was this key.
            "reverted" means that a restore of the vault undid the last change of password or key.
            "move-due" means that the key is still in the previous vault, and "moved" that another
            device has moved a key. "other-account" means that the token is for another account.
            "unknown" means that the vault gave no new answer, and its last answer was "held".
        known_s: when the vault last answered (Unix time); None if it never did.
        warning: what the user should know and do; None if there is nothing to tell.
        no_answer: why the vault did not answer this time; None if it did or was not asked.
        safety: "safe" if the vault has just shown that the backups do not depend on this device.
            "unconfirmed" if its last answer showed that, less than 30 days ago. Otherwise
            "at-risk": this device may have the last copy of the key, so alert the user.

    """

    code: LockCode
    known_s: int | None
    warning: str | None = None
    no_answer: str | None = None
    safety: Safety = "at-risk"


# A pickle of release 0.10.0 lacks the last field, which then gets its default.
KeyLock.__setstate__ = lambda self, state: self.__init__(*state)  # type: ignore[attr-defined]


def held_now() -> LastAnswer:
    """Return a record, dated now, that the vault has the key.

    It is saved when the vault has just registered or returned the key.
    """
    return LastAnswer("held", int(time.time()))


def ask_vault(
    vault: LazyVault, owner_of: Callable[[RecordStatus], Owner], known: str | None
) -> Reply | str | None:
    """Ask whether the vault has a registration that holds our key; costs no guess.

    Args:
        vault: the account's vault.
        owner_of: whose key the active registration holds.
        known: the newest registration that this device knows, in hexadecimal.

    Returns:
        The answer, an error message if the request failed, or None if there is no vault.
    """
    if not vault.configured:
        return None
    try:
        status = vault.open().status(timeout_s=ASK_TIMEOUT_S)
    except OtherAccount:
        return Reply("other-account")
    except (VaultError, InputError) as error:
        return str(error)
    except Exception as error:  # noqa: BLE001 - from the app's functions that open the vault and
        return type(error).__name__  # make tokens; a complete backup must still be reported
    return judge(status, owner_of, known)


def judge(
    status: RecordStatus, owner_of: Callable[[RecordStatus], Owner], known: str | None
) -> Reply:
    """Decide from the record's status whether the vault still holds this device's key."""
    if status.registration_id is None:
        return Reply("exhausted" if status.state == "locked" else "gone")
    # Check this before `owner_of`, which also accepts an old registration with an old password.
    if status.restored and status.registration_id.hex() != known:
        return Reply("reverted")
    if (owner := owner_of(status)) != "ours":
        superseded = owner == "successor" and status.state == "active"
        return Reply("moved" if status.move == "elsewhere" else "replaced", superseded)
    if status.state != "active":
        return Reply("exhausted")
    return Reply("move-due" if status.move in {"due", "unfinished"} else "held")


def describe_lock(reply: Reply | str | None, last: LastAnswer | None, *, asked: bool) -> KeyLock:
    """Turn the vault's reply into a verdict on the key's safety, with a warning for the user.

    If `reply` is an error message or None, the vault's `last` saved answer is used.
    """
    now_s = int(time.time())
    if isinstance(reply, Reply):
        warning = SUPERSEDED if reply.superseded else WARNINGS.get(reply.answer)
        safety = assess(reply.answer, None, superseded=reply.superseded)
        return KeyLock(reply.answer, now_s, warning, None, safety)
    answer, known_s = (None, None) if last is None else (last.answer, last.at_s)
    safety = assess(answer, now_s - (known_s or 0), superseded=False)
    code: LockCode = "unknown" if answer is None or answer == "held" else answer
    warning = WARNINGS.get(code)
    if asked or (safety == "at-risk" and code in {"unknown", "move-due"}):
        why = _NO_VAULT if asked and reply is None else reply
        silence = _describe_silence(why, known_s, safety)
        warning = silence if warning is None else Message(warning, " ", silence)
    return KeyLock(code, known_s, warning, reply, safety)


def _describe_silence(why: str | None, known_s: int | None, safety: Safety) -> Message:
    since = "" if known_s is None else f" since {_date(known_s)}"
    cause = "" if why is None else f" ({why})"
    outlook = "This device may have the last copy of the key."
    if known_s is not None and safety == "unconfirmed":
        outlook = (
            f"Without an answer, backups count as failed from {_date(known_s + MAX_SILENCE_S)}."
        )
    return Message(
        f"The vault has not said whether it still has the key{since}{cause}. {outlook} ",
        Remedy("reach-vault", "Check the connection and the token"),
        ". If the vault is gone for good, ",
        Remedy("switch-to-digits", "switch to the 64 digits"),
        ".",
    )


def _date(seconds: int) -> str:
    return time.strftime("%Y-%m-%d", time.localtime(seconds))
