"""Performs the tasks of the conformance test, in one vault or in a succession of two."""

from __future__ import annotations

import bisect
import copy
import hashlib
import unicodedata
from collections import defaultdict
from contextlib import suppress
from typing import TYPE_CHECKING

from chaos.conformance.contract import OPTIONAL_FEATURES, REQUIRED_FEATURES, Result
from quorumvault._values.core import password_forms
from tests.support.sdk.erring import recovery, registration
from tests.support.sdk.erring.account import Account, State, was_used
from tests.support.sdk.erring.nodes import Nodes, Stop

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.conformance.contract import Access, Task

FEATURES = REQUIRED_FEATURES + OPTIONAL_FEATURES


def _nfc(text: str) -> str:
    return unicodedata.normalize("NFC", text)


WRONG_PREPARATIONS: dict[str, Callable[[str], str]] = {
    "takes a password as typed": str,
    "applies only NFC": _nfc,
    "applies NFKC": lambda text: unicodedata.normalize("NFKC", text),
    "trims a password": str.strip,
    "refuses every joiner": lambda text: text if "\u200d" in text else _nfc(text),
    "prepares whatever is printable": lambda text: _nfc(text) if text.isprintable() else text,
}


class ErringClient:
    """One device, which makes these mistakes."""

    def __init__(self, *mistakes: str) -> None:
        self._mistakes = mistakes
        self._saved: dict[str, State] = defaultdict(State)
        """By cluster id."""

    def run(self, task: Task) -> Result:
        states = copy.deepcopy(self._saved)
        try:
            found = Operation(task, states, self._mistakes.__contains__).perform()
        except Stop as stop:
            return Result(stop.outcome, guesses_remaining=stop.remaining, features=FEATURES)
        finally:
            if not task.saves_fail:
                self._saved = states
        return Result("ok", features=FEATURES, **found)

    def kill(self) -> None:
        """Do nothing, because the task ends as `unavailable` anyway."""


class Operation:
    """One task. `new` is the account in the current vault, and `old` that in the previous one."""

    def __init__(self, task: Task, states: dict[str, State], errs: Callable[[str], bool]) -> None:
        self.task, self.errs = task, errs
        current, previous = self._vaults()
        if previous and errs("forgets the state of the previous vault"):
            states.pop(previous.cluster_id, None)
        if task.retired and errs("keeps the state of a retired vault"):
            states[current.cluster_id] = states[task.retired]
        for state in states.values():
            for name, empty in vars(State()).items():
                if errs(f"forgets `{name}`"):
                    setattr(state, name, empty)
            if errs("forgets the tries"):
                for attempt in state.attempts.values():
                    attempt.tried.clear()

        def account(access: Access) -> Account:
            nodes = Nodes(access, task.fresh_token, errs)
            return Account(nodes, states[access.cluster_id], saves_fail=task.saves_fail)

        self.new, self.old = account(current), previous and account(previous)

    def _vaults(self) -> tuple[Access, Access | None]:
        task = self.task
        if not task.ranges:
            return task, task.previous
        name = task.account.lower() if self.errs("hashes the name in lower case") else task.account
        hashed = hashlib.sha256(name.encode()).hexdigest()[:4]
        find = bisect.bisect_left if self.errs("excludes the start of a range") else bisect.bisect
        found = task.ranges[find([each.start for each in task.ranges], hashed) - 1]
        vaults = {each.cluster_id: each for each in (task, task.previous)}
        return vaults[found.current], vaults.get(found.previous)

    def perform(self) -> dict[str, object]:
        """Return the fields of the result."""
        match self.task.operation:
            case "status":
                [record] = self._home().read()
                shown = "limit" if self.errs("reports the limit") else "guesses_remaining"
                return {"guesses_remaining": record.get(shown)}
            case "recover":
                key = self._recover()
                return {"backup_key": (key[::-1] if self.errs("reverses the key") else key).hex()}
            case "register":
                self._register()
            case "resume":
                self._resume()
            case "change-password":
                self._change_password()
            case "delete" if self.task.final and not self.errs("ignores `final`"):
                self.new.delete_finally()
            case "delete":
                self.new.delete()
                self._delete_old()
        return {}

    def _forms(self, typed: str) -> list[bytes]:
        for mistake, prepare in WRONG_PREPARATIONS.items():
            if self.errs(mistake):
                return [prepare(typed).encode()]
        nfd_guess = self.task.nfd_guess or self.errs("ignores `nfd_guess`")
        return [each for each in password_forms(typed, nfd_guess=nfd_guess) if each]

    def _home(self) -> Account:
        """The vault that decides about the account."""
        errs = self.errs
        if self.old is None or (self.new.state.own and errs("never goes back after a restore")):
            return self.new
        records = self.new.read(1 if errs("chooses the vault by one read") else 3)
        if errs("goes back after a deletion"):
            return self.new if any("registration_id" in each for each in records) else self.old
        return self.new if any(was_used(each["era"]) for each in records) else self.old

    def _delete_old(self) -> None:
        if self.old and not self.errs("leaves the old record"):
            self.old.delete()

    def _register(self) -> None:
        task, errs = self.task, self.errs

        def replaceable(account: Account) -> list[str | None] | None:
            if task.if_absent and not errs("ignores `if_absent`"):
                return []
            return None if task.replace else [account.state.own]

        if self._home() is self.old and not errs("replaces an old key unasked"):
            registration.check_consent(self.old.read(3), replaceable(self.old))
        password, key = self._forms(task.password)[0], bytes.fromhex(task.backup_key)
        registration.register(self.new, password, key, replaceable(self.new))
        self._delete_old()

    def _resume(self) -> None:
        if self.new.state.registration:
            registration.finish(self.new, is_first=self.errs("activates in a resumed PUT"))
            self._delete_old()

    def _change_password(self) -> None:
        errs, account = self.errs, self.new
        key = recovery.recover(account, self._forms(self.task.password))
        if errs("drops the proof before the change"):
            recovery.end(account)
        replaces = None if errs("replaces any key in a change") else [account.state.own]
        registration.register(account, self._forms(self.task.new_password)[0], key, replaces)
        recovery.end(account)

    def _recover(self) -> bytes:
        home, forms = self._home(), self._forms(self.task.password)
        key = recovery.recover(home, forms)
        recovery.end(home)
        with suppress(Stop):  # The user gets the key even if the rest fails.
            if home is self.old:
                self._move(forms[0], key)
            elif self.old and "registration_id" in self.old.read()[0]:
                is_copy = recovery.recover(self.old, forms) == key
                if is_copy or self.errs("deletes another old key"):
                    self._delete_old()
        return key

    def _move(self, password: bytes, key: bytes) -> None:
        if not self.new.state.registration or self.errs("begins a move anew"):
            registration.seal(self.new, password, key, replaces=())
        registration.store(self.new)
        if not self.errs("moves a key that was replaced"):
            registration.check_consent(self.old.read(3), [self.old.state.own])
        registration.activate(self.new)
        registration.confirm(self.new)
        self._delete_old()
