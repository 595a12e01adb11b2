"""The task that a client under test receives, and the result that it returns (conformance.md)."""

from __future__ import annotations

from typing import Final, Literal, Protocol

import msgspec
from msgspec import Struct

MAX_RESULT_BYTES: Final = 65_536
CONTRACT: Final = "protocol/conformance.md#the-contract"

Operation = Literal["register", "resume", "recover", "status", "delete", "change-password"]
Outcome = Literal[
    "ok",
    "wrong-password",
    "already-registered",
    "tampered",
    "rollback",
    "unsupported",
    "unavailable",
    "token",
    "sign-in-required",
    "not-registered",
    "exhausted",
    "locked",
    "superseded",
    "conflict",
    "not-saved",
    "error",
]

ONE_PROOF: Final = "one-proof"
"""The name of the feature that limits how many proofs a client signs.

Its rules apply in every scenario.
"""
REQUIRED_FEATURES: Final = ("token-renewal", "sign-in", "password-change", "failing-state")
OPTIONAL_FEATURES: Final = (
    "second-form",
    "nfd-setting",
    "if-absent",
    "succession",
    "retired",
    "ranges",
    "saved-attempts",
    "signed-shares",
    ONE_PROOF,
    "second-opinions",
    "final-deletion",
)
"""The features that a client may declare.

It gets the tasks of a feature only if it declares that feature, so it never gets a task that it
does not know.
"""
FIRST_FEATURES: Final = ("second-form",)
"""The features that are assumed for a client whose results have no field `features`."""


class Endpoint(Struct, frozen=True):
    """A node's address, as an app has it in its configuration."""

    url: str
    node: int
    seat: int


class Access(Struct, frozen=True, kw_only=True):
    """What an app needs to reach one vault."""

    token: str
    endpoints: tuple[Endpoint, ...]
    cluster_id: str
    opaque_public_key: str
    ca_file: str | None
    ca_pem: str | None
    signing_keys: tuple[str, ...] | None = None


class Range(Struct, frozen=True):
    """A range of accounts as in a connection file, but with cluster ids instead of paths."""

    start: str
    current: str
    previous: str | None = None


class Task(Access, frozen=True, kw_only=True):
    """One thing that the user does, in an app that has just started."""

    id: int
    scenario: str
    operation: Operation
    password: str | None
    backup_key: str | None
    replace: bool
    device: str
    state_dir: str
    new_password: str | None = None
    fresh_token: str | None = None
    if_absent: bool = False
    final: bool = False
    nfd_guess: bool = True
    saves_fail: bool = False
    previous: Access | None = None
    retired: str | None = None
    ranges: tuple[Range, ...] | None = None
    account: str | None = None


class Result(Struct, frozen=True):
    """What the app would tell the user."""

    outcome: Outcome
    backup_key: str | None = None
    guesses_remaining: int | None = None
    message: str | None = None
    features: tuple[str, ...] = FIRST_FEATURES


class Mistake(Exception):  # noqa: N818 - of the client, not of this program
    """Something that the client under test did wrong.

    `rule` and `see` name the broken rule and its page, if they differ from the scenario's.
    """

    def __init__(self, what: str, rule: str = "", see: str = "") -> None:
        super().__init__(what)
        self.rule, self.see = rule, see


class Client(Protocol):
    """The client under test."""

    def run(self, task: Task) -> Result:
        """Make the client perform a task, and raise Mistake if it returns no result."""

    def kill(self) -> None:
        """End the running task abruptly, if that is possible; its outcome is `unavailable`."""


def decode_result(text: bytes) -> Result:
    """Decode a client's result from JSON; raises ValueError, which names the bad field."""
    if len(text) > MAX_RESULT_BYTES:
        raise ValueError(f"it has over {MAX_RESULT_BYTES} bytes")
    try:
        return msgspec.json.decode(text.decode("utf-8-sig"), type=Result)
    except RecursionError:
        raise ValueError("it is nested too deep") from None
