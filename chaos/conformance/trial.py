"""One scenario with one client and a new vault; checks the rules that hold in every scenario."""

from __future__ import annotations

import itertools
import os
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias

from msgspec import Struct, structs

from chaos.conformance.contract import (
    ONE_PROOF,
    REQUIRED_FEATURES,
    Access,
    Endpoint,
    Mistake,
    Task,
)
from chaos.conformance.other_device import OtherDevice
from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from quorumvault_engines.encoding import b64u_encode

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from chaos.conformance.contract import Client, Operation, Outcome, Result
    from chaos.conformance.listeners import Listeners
    from chaos.conformance.wire import Call, Reply

    Answer: TypeAlias = Callable[[], Reply]
    Fault: TypeAlias = Callable[[Call, Answer], Reply | None]

# The same in every run, so that an app which is tested by hand is configured once.
TOKEN: Final = "conformance.test.token"  # noqa: S105
FRESH_TOKEN: Final = "conformance.fresh.token"  # noqa: S105
PREVIOUS_TOKEN: Final = "conformance.previous.token"  # noqa: S105
KEY_SEED: Final = bytes(32)
PREVIOUS_KEY_SEED: Final = bytes(range(32))
PASSWORD: Final = "correct horse battery staple"  # noqa: S105
OTHER_PASSWORD: Final = "violet kettle harbour mile"  # noqa: S105

MAX_TRACED_CALLS: Final = 40
"""The most calls that the trace shows for one task.

A client that retries for 30 s makes hundreds.
"""

_task_ids: Final = itertools.count(1)


@dataclass(frozen=True, slots=True)
class Scenario:
    """One conformance test: a situation, the rule for a client in it, and the code that plays it.

    `see` names the heading of the manual that states the rule.
    """

    name: str
    situation: str
    rule: str
    see: str
    play: Callable[[Trial], None]
    needs_tls: bool = False
    feature: str | None = None


class Verdict(Struct, frozen=True):
    """How a client did in one scenario; `trace` has its tasks and requests."""

    name: str
    result: Literal["passed", "failed", "skipped"]
    situation: str
    rule: str
    see: str
    mistake: str | None = None
    trace: tuple[str, ...] = ()
    feature: str | None = None


def require(condition: object, mistake: str) -> None:
    """Fail the scenario unless the condition holds."""
    if not condition:
        raise Mistake(mistake)


class Trial:
    """One run of a scenario, with the vault, the client and the checks that it uses.

    Attributes:
        key: the backup key of the account.
        calls: the requests of the last task, including those to a previous vault.

    """

    def __init__(
        self,
        scenario: Scenario,
        listeners: Listeners,
        client: Client,
        *,
        hazmat_identity_ksf: bool = False,
    ) -> None:
        self.listeners, self.client, self._scenario = listeners, client, scenario
        self.vault = HonestVault(tokens=(TOKEN, FRESH_TOKEN), key_seed=KEY_SEED)
        self.other = OtherDevice(self.vault, hazmat_identity_ksf=hazmat_identity_ksf)
        self.key = os.urandom(32)
        self.calls: list[Call] = []
        self._ksf = hazmat_identity_ksf
        self._access = _access(listeners, self.vault)
        self._previous: Access | None = None
        self._device = f"{scenario.name}-{os.urandom(4).hex()}"
        self._trace: list[str] = []
        self._declared: Callable[[], Collection[str]] = tuple
        self._signed_with: dict[bool, str] = {}
        """The passwords for which the last task signed proofs, if it ended as `unavailable`.

        The key is True for the previous vault, and False for the current one.
        """

    def run(self, declared: Callable[[], Collection[str]], *, skip: bool = False) -> Verdict:
        """Play the scenario, up to the client's first mistake.

        `declared` returns the client's features; it is called only if the verdict depends on them.
        """
        self._declared = declared
        scenario, feature = self._scenario, self._scenario.feature
        rule, see, what = scenario.rule, scenario.see, None
        result: Literal["passed", "failed", "skipped"] = "skipped"
        try:
            if not skip and (feature is None or self.declares(feature)):
                scenario.play(self)
                result = "passed"
            elif not skip:
                require(
                    feature not in REQUIRED_FEATURES,
                    f"its `features` lack `{feature}`, which every client needs; see"
                    " docs/protocol/conformance.md#features",
                )
        except Mistake as mistake:
            result, what = "failed", str(mistake)
            rule, see = mistake.rule or rule, mistake.see or see
        name, situation, trace = scenario.name, scenario.situation, tuple(self._trace)
        return Verdict(name, result, situation, rule, f"docs/{see}", what, trace, feature)

    def declares(self, feature: str) -> bool:
        """Whether the client declares this feature.

        Finding that out may need a task of its own, so call this only between two tasks.
        """
        return feature in self._declared()

    def another_account(self) -> tuple[HonestVault, OtherDevice]:
        """Return a vault with another user's record, and a device of that user.

        A lying node can pass that record off as the record of the account under test.
        """
        vault = HonestVault(tokens=self.vault.tokens, key_seed=KEY_SEED)
        vault.record_id = self.vault.record_id
        return vault, OtherDevice(vault, hazmat_identity_ksf=self._ksf)

    def given_previous_vault(self) -> tuple[HonestVault, OtherDevice]:
        """All further tasks name a previous vault; returns it, and a device that knows only it."""
        vault = HonestVault(
            tokens=(PREVIOUS_TOKEN,),
            key_seed=PREVIOUS_KEY_SEED,
            cluster_id=PREVIOUS_CLUSTER,
            calls=self.vault.calls,
        )
        self._previous = _access(self.listeners.serve_previous(vault), vault)
        return vault, OtherDevice(vault, hazmat_identity_ksf=self._ksf)

    def before_succession(self) -> dict[str, Any]:
        """Return the task fields for this device at the time when it knew only the old vault."""
        return structs.asdict(self._previous or self._access) | {"previous": None}

    def given_signing_keys(self) -> None:
        """All further tasks have the signing keys of the current vault."""
        keys = tuple(map(b64u_encode, self.vault.signing_keys))
        self._access = structs.replace(self._access, signing_keys=keys)

    def given_key(self, password: str = PASSWORD) -> None:
        """Another device has registered the key."""
        self.other.register(password.encode(), self.key)

    def fault(self, step: str | None, fault: Fault, *, nodes: int = 1) -> None:
        """During the next task, let `fault` answer this step at the first nodes that get it.

        So the client meets the fault in whichever order it asks the nodes. `nodes` is the number of
        faulty nodes. If `step` is None, the fault applies to every request with a token.
        """
        faulty: set[int] = set()

        def interfere(call: Call, answer: Answer) -> Reply | None:
            affected = call.step == step if step else call.step != "vault"
            if affected and len(faulty) < nodes:
                faulty.add(call.node)
            return fault(call, answer) if affected and call.node in faulty else answer()

        self.vault.interfere = interfere

    def after(self, step: str, event: Callable[[], object]) -> None:
        """During the next task, call `event` once, just after a node has performed this step."""

        def interfere(_: Call, answer: Answer) -> Reply:
            self.vault.interfere = None
            reply = answer()
            event()
            return reply

        self.fault(step, interfere)

    def sent(self, step: str) -> list[Call]:
        """The calls of this step in the last task."""
        return [call for call in self.calls if call.step == step]

    def register(self, password: str = PASSWORD, *, replace: bool = False) -> None:
        """The client must register the key so that another device can open it."""
        self.task("register", "ok", password=password, replace=replace)
        self.other.expect_key(password.encode(), self.key)

    def task(
        self,
        operation: Operation,
        *outcomes: Outcome,
        password: str = PASSWORD,
        guesses: int = 1,
        never: str = "",
        remaining: int | None = None,
        **fields: object,
    ) -> Result:
        """Give the client a task.

        Args:
            operation: of the task.
            outcomes: the correct ones.
            password: of the task.
            guesses: how many new KE1 a recovery may send.
            never: a step that the client must not reach.
            remaining: the number of guesses that it must report.
            fields: other fields of the task.

        """
        earlier = {call.body.get("ke1") for call in self.vault.calls}
        earlier_proofs = _proofs(self.vault.calls)
        result = self._perform(structs.replace(self._task(operation, password), **fields))
        _check_requests(self.calls)
        if forbidden := self.sent(never):
            raise Mistake(f"it went on to this request: {forbidden[0]}")
        _check_signatures(self.calls)
        self._count_proofs(earlier_proofs, password, result.outcome)
        new = len({call.body["ke1"] for call in self.sent("attempt")} - earlier)
        allowed = guesses if operation in {"recover", "change-password"} else 0
        require(new <= allowed, f"it sent {new} new KE1, each a guess; allowed: {allowed}")
        require(
            result.outcome in outcomes,
            f"`{operation}` ended with `{result.outcome}`, expected `{'` or `'.join(outcomes)}`"
            + ("" if self.calls else "; no request reached the vault"),
        )
        require(self.calls or result.outcome != "ok", "it says `ok`; no request reached the vault")
        if (operation, result.outcome) == ("recover", "ok"):
            require(
                "".join((result.backup_key or "").lower().split()) == self.key.hex(),
                f"`backup_key` is {result.backup_key or 'missing'}, expected {self.key.hex()}",
            )
        require(
            remaining in {None, result.guesses_remaining},
            f"`guesses_remaining` is {result.guesses_remaining}, expected {remaining}",
        )
        return result

    def _count_proofs(self, earlier: set[tuple[bool, str]], password: str, end: Outcome) -> None:
        """Check how many proofs the last task has signed for each vault."""
        sent = _proofs(self.calls)
        for vault, count in Counter(vault for vault, _ in sent - earlier).items():
            allowed = 0 if self._signed_with.get(vault) == password else 1
            if count > allowed and self.declares(ONE_PROOF):
                raise Mistake(
                    f"it sent {count} new proofs to one vault; allowed: {allowed}",
                    "Sign one proof in an operation, and none when the app repeats it.",
                    "protocol/client.md#recovery",
                )
        self._signed_with = {vault: password for vault, _ in sent if end == "unavailable"}

    def _perform(self, task: Task) -> Result:
        self.listeners.vault, first = self.vault, len(self.vault.calls)
        password = "" if task.password is None else f" {task.password!a}"
        self._trace.append(f"task: {task.operation}{password}")
        try:
            result = self.client.run(task)
        finally:
            self.listeners.disconnect()
            self.vault.interfere = None
            self.calls = self.vault.calls[first:]
            self._trace += [f"  {call}" for call in self.calls[:MAX_TRACED_CALLS]]
            if len(self.calls) > MAX_TRACED_CALLS:
                self._trace.append(f"  and {len(self.calls) - MAX_TRACED_CALLS} more")
        message = f" ({result.message})" if result.message else ""
        self._trace.append(f"result: {result.outcome}{message}")
        return result

    def _task(self, operation: Operation, password: str) -> Task:
        state_dir = self.listeners.folder / self._device
        state_dir.mkdir(exist_ok=True)
        return Task(
            id=next(_task_ids),
            scenario=self._scenario.name,
            operation=operation,
            password=None if operation in {"resume", "status", "delete"} else password,
            backup_key=self.key.hex() if operation == "register" else None,
            replace=False,
            device=self._device,
            state_dir=str(state_dir),
            previous=self._previous,
            **structs.asdict(self._access),
        )


def ask_for_features(listeners: Listeners, client: Client) -> tuple[str, ...]:
    """The features in the client's result of a `status` task, which every client knows."""
    trial = Trial(Scenario("features", "", "", "", lambda _: None), listeners, client)
    return trial.task("status", "ok", "not-registered").features


def _access(listeners: Listeners, vault: HonestVault) -> Access:
    return Access(
        token=vault.tokens[0],
        endpoints=tuple(Endpoint(url, node, node) for node, url in listeners.urls.items()),
        cluster_id=str(vault.cluster_id),
        opaque_public_key=b64u_encode(vault.ake_public),
        ca_file=str(listeners.ca) if listeners.authority else None,
        ca_pem=listeners.authority.cert_pem.decode() if listeners.authority else None,
    )


def _check_requests(calls: list[Call]) -> None:
    for call in calls:
        if call.mistake:
            raise Mistake(
                f"{call}: {call.mistake}",
                "Send each call with its token and exactly its fields.",
                "protocol/client.md#the-calls",
            )
    if len({call.body["request"] for call in calls if call.step == "start"}) > 1:
        raise Mistake(
            "it started several registrations in one task",
            "Send the same start to every data center, and start no other without the user.",
            "protocol/client.md#registration",
        )


def _check_signatures(calls: list[Call]) -> None:
    for call in calls:
        if call.reply and call.reply.json().get("code") == "proof-rejected":
            raise Mistake(
                f"the signature does not verify: {call}",
                "Sign `activation_message` and `prove_message` as in the worked vector.",
                "protocol/client.md#a-worked-vector",
            )


def _proofs(calls: list[Call]) -> set[tuple[bool, str]]:
    """The distinct proofs: whether each is for the previous vault, and its signature."""
    return {(call.at_previous, call.body["signature"]) for call in calls if call.step == "proof"}
