"""An app that handles errors as docs/apps/integrate.md advises, with or without the backup library.

Every call of the SDK passes through `App.watch`, also those that the backup library makes.
"""

from __future__ import annotations

import abc
import contextlib
import logging
import random
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Self
from unittest import mock

from chaos.conformance.vault import HonestVault
from quorumvault import errors
from quorumvault.backup import Backup, BackupError
from quorumvault.backup.key import verifier
from tests.support.backup.phones import BackupUser, FlowVault
from tests.support.sdk.client import Client
from tests.support.sdk.effects import EffectError, Killed
from tests.support.sdk.state_format import StateFile
from tests.support.seeded_runs.verdict import Verdict

HOUR_S, DAY_S = 3600, 86_400
MOST_REPEATS = 30
DEVICE_FAILURES = (errors.DeviceError, errors.StateFileError, EffectError)
"""The errors of the device itself. The last one comes from the app's own token function."""
REPEATED = (errors.Unavailable, errors.SignInRequired, *DEVICE_FAILURES)
"""After these errors, the app repeats a call without asking for the password again."""


@dataclass(frozen=True)
class Outcome:
    """The result or the error of a call, and the warnings that it has logged."""

    end: object
    warnings: list[str]

    @property
    def has_failed(self) -> bool:
        return isinstance(self.end, BaseException)

    def warns(self, words: str) -> bool:
        return any(words in each for each in self.warnings)

    def __str__(self) -> str:
        end = f"{self.end!r:.200}, charged: {getattr(self.end, 'charged', '-')}"
        return "; warning: ".join([end, *self.warnings])


def outcome_of(call: Callable[[], object]) -> Outcome:
    warnings: list[str] = []
    log, handler = logging.getLogger("quorumvault"), logging.Handler(logging.WARNING)
    handler.emit = lambda record: warnings.append(record.getMessage())
    log.addHandler(handler)
    try:
        return Outcome(call(), warnings)
    except (errors.VaultError, BackupError, EffectError, Killed) as error:
        return Outcome(error, warnings)
    finally:
        log.removeHandler(handler)


class AppClient(Client):
    """A client whose calls the app observes, and whose link to some nodes can fail."""

    app: App
    name: str
    unreachable: frozenset[int] | set[int] = frozenset()

    def _call(self, name: str, *arguments):
        return self.watched(name, partial(super()._call, name, *arguments))

    def watched(self, name: str, call: Callable[[], object]):
        self.performed = []
        self.app.judge.calls += 1
        self.app.trace.append(f"  call {self.app.judge.calls}: {name}")
        outcome = self.app.watch(name, call)
        self.fault = None
        self.app.trace.append(f"  = {outcome}")
        if outcome.has_failed:
            raise outcome.end
        return outcome.end

    def wins_race(self, vault, endpoint: int, take_place) -> bool:
        is_cut = self.nodes[endpoint] in self.unreachable
        return is_cut or super().wins_race(vault, endpoint, take_place)

    def connect(self, vault, endpoint: int) -> str:
        is_cut = self.nodes[endpoint] in self.unreachable
        return "not-connected" if is_cut else super().connect(vault, endpoint)

    def send(self, vault, endpoint: int, *request):
        is_cut = self.nodes[endpoint] in self.unreachable
        return "not-connected" if is_cut else super().send(vault, endpoint, *request)


class _LibraryVault(FlowVault):
    def __init__(self, phone: AppClient, path: Path) -> None:
        phone.store = StateFile(path)
        self._client = phone

    def _confirmed_status(self, confirmation, _timeout_s=None):
        read = partial(super()._confirmed_status, confirmation)
        return self._client.watched("confirmed status" if confirmation.required else "status", read)


class App(abc.ABC):
    """The app of one run. The seed decides everything except the client's own random numbers.

    Attributes:
        repeats: how often the app repeats a call before it gives up.

    """

    judge: Verdict
    phone: AppClient
    vaults: list[HonestVault]
    repeats: int

    def __init__(self, seed: int, implementation: type) -> None:
        self.seed, self.implementation = seed, implementation
        self.random = random.Random(seed)
        self.trace: list[str] = []
        self._phones = 0
        self._clean_up = contextlib.ExitStack()

    def play(self) -> Self:
        with self._clean_up:
            self.live()
        return self

    @abc.abstractmethod
    def live(self) -> None:
        """Do all that the owner does in this run."""

    @abc.abstractmethod
    def watch(self, name: str, call: Callable[[], object]) -> Outcome:
        """Make one call of the SDK, and show it to the judge."""

    @abc.abstractmethod
    def before_repeat(self, error: Exception) -> None:
        """Wait, or have the user sign in."""

    def install(self, kind: type[AppClient], nodes: tuple[int, ...], *, pinned: bool) -> AppClient:
        self._phones += 1
        phone = kind(self.vaults[0], None, nodes, pinned=pinned, previous=(*self.vaults, None)[1])
        phone.app, phone.name = self, f"phone-{self._phones}"
        phone.implementation = self.implementation
        self.trace.append(f"{phone.name} has {nodes=} and {pinned=}")
        return phone

    def insist(self, purpose: str, call: Callable[[], object]) -> Outcome:
        """Make a call, and handle its errors as far as an app can without asking its user."""
        self.trace.append(f"{self.phone.name}: {purpose}")
        outcome = outcome_of(call)
        for _ in range(self.repeats):
            if isinstance(outcome.end, errors.Unfinished):
                call = self.phone.resume
            elif isinstance(outcome.end, REPEATED):
                self.before_repeat(outcome.end)
            else:
                break
            outcome = outcome_of(call)
        return outcome

    @cached_property
    def files(self) -> BackupUser:
        """The storage, the phones' profiles, and some files to back up."""
        self._clean_up.enter_context(mock.patch.object(verifier, "COST", 1))
        return BackupUser(Path(self._clean_up.enter_context(tempfile.TemporaryDirectory())))

    def library(self, method: Callable[..., object], *arguments: object, **options: object):
        """Start the backup library on the phone, and call one method."""
        with self.files.phone(self.phone.name, vault=partial(_LibraryVault, self.phone)) as backup:
            return method(backup, *arguments, **options)

    def use_library(self, method: Callable[..., object], *arguments: object, **options: object):
        outcome = self.insist(method.__name__, partial(self.library, method, *arguments, **options))
        self.trace.append(f"= {outcome}")
        return outcome

    def back_up(self) -> None:
        self.use_library(Backup.create, [self.files.data], workers=1)

    def switch_to_digits(self) -> Outcome:
        shown = self.use_library(Backup.switch_to_digits)
        return shown if shown.has_failed else self.use_library(Backup.confirm_digits, shown.end)
