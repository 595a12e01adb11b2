"""Checks I13 on the Kotlin and Swift packages: each step that they perform goes wrong in turn.

An undisturbed call shows which steps there are. After each fault, the user types a typo and then
the right password.
"""

from __future__ import annotations

import itertools
import queue
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from chaos.conformance.wire import Reply
from clients.tests.steered_phone import TYPO, running

PHONES = 6
"""Most cases only wait for a deadline, so several run at once."""

STORAGE_WAIT_S = 5
"""How long a call waits for its store in any case, also after it was cancelled."""

SLACK_S = 3
"""For a busy machine. It is shorter than the wait that a package must not add to a deadline."""

STORAGE = ("lock", "load", "save", "unlock")
STORAGE_FAULTS = ("fail", "hang", "cancel", "cancel-and-hang")
LOCAL_FAULTS = {
    "lock": STORAGE_FAULTS,
    "load": (*STORAGE_FAULTS, "damaged"),
    "save": (*STORAGE_FAULTS, "fail-afterwards", "full", "no-space"),
    "unlock": ("fail-afterwards", "hang", "cancel-and-hang"),
    "token": ("fail", "hang", "cancel-and-hang", "empty", "line-break", "huge"),
}
NETWORK_FAULTS = ("request-lost", "answer-lost", "nonsense", "hang", "trickle", "cancel-and-hang")
BAD_TOKENS = {"empty": "", "line-break": "a\r\nCookie: b", "huge": "a" * (1 << 20)}
TOKEN_ERRORS = {"fail": "token-failed", "huge": "token-failed", "hang": "unavailable"}
REASONS = {"damaged": "damaged", "full": "full", "no-space": "full"}

COMMITTING = {"recover": "attempt", "register": "put"}
"""The first request of an operation that changes the record."""

FINISHING = {"recover": "proof", "register": "put"}


@dataclass(frozen=True)
class Case:
    """The `nth` occurrence of `step` has the `fault`."""

    operation: str
    step: str
    nth: int
    fault: str
    guesses_left: int


def all_cases(app, folder):
    """Every fault of every step. A recovery has it with the last guess, and with 2 or 10 left."""
    more_guesses = itertools.cycle((2, 10))
    with running(app, folder) as phone:
        for operation in FINISHING:
            for step, nth, fault in _faults(_steps_of(phone, operation)):
                yield Case(operation, step, nth, fault, next(more_guesses))
                if operation == "recover":
                    yield Case(operation, step, nth, fault, 1)


def sweep(app, folder, cases):
    """Play the cases, and fail with all that went wrong."""
    waiting = queue.SimpleQueue()
    for case in (*cases, *[None] * PHONES):
        waiting.put(case)

    def work(number):
        failures = []
        while case := waiting.get():
            with running(app, folder / f"phone-{number}-{len(failures)}") as phone:
                try:
                    while case:
                        _play(phone, case)
                        case = waiting.get()
                except AssertionError as error:
                    failures.append(f"{case}: {error}")
                else:
                    break
        return failures

    with ThreadPoolExecutor(PHONES) as pool:
        failures = [each for found in pool.map(work, range(PHONES)) for each in found]
    assert not failures, "\n".join([f"{len(failures)} of {len(cases)} cases failed", *failures])


def _steps_of(phone, operation):
    def note(call, answer):
        phone.steps.append(call.step)
        return answer()

    phone.begin(guesses_left=10 if operation == "recover" else None)
    phone.vault.interfere = note
    assert phone.call(operation).has_key
    return phone.steps


def _faults(steps):
    for step in dict.fromkeys(steps):
        occurrences = steps.count(step) if step in LOCAL_FAULTS else 1
        faults = LOCAL_FAULTS.get(step, NETWORK_FAULTS)
        for nth, fault in itertools.product(range(1, occurrences + 1), faults):
            yield step, nth, fault


class _Injection:
    """Brings about the fault of a case, and notes when that was and which requests came before."""

    def __init__(self, phone, case):
        self._phone, self._case = phone, case
        self.time, self.requests_before = None, set()
        phone.steer, phone.vault.interfere = self._steer, self._interfere

    def _strike(self):
        self.time = time.monotonic()
        self.requests_before = {call.step for call in self._phone.vault.calls}
        if self._case.fault.startswith("cancel"):
            self._phone.order("cancel")

    def _steer(self, step):
        case = self._case
        if step != case.step or self._phone.steps.count(step) != case.nth:
            return {}
        self._strike()
        if case.fault in BAD_TOKENS:
            return {"token": BAD_TOKENS[case.fault]}
        return None if case.fault.endswith("hang") else {"how": case.fault}

    def _interfere(self, call, answer):
        """A delay affects this request at all nodes, and any other fault only at the first."""
        fault, is_first = self._case.fault, self.time is None
        if call.step != self._case.step:
            return answer()
        if is_first:
            self._strike()
        if is_first and fault == "request-lost":
            return None
        reply = answer()
        if fault.endswith("hang"):
            return replace(reply, delay_s=3600)
        if fault == "trickle":
            return replace(reply, drip_s=0.5)
        return (None if fault == "answer-lost" else Reply(200, b"<\xff>")) if is_first else reply


def _play(phone, case):
    timeout_s = _timeout_s(phone, case)
    phone.begin(guesses_left=case.guesses_left if case.operation == "recover" else None)
    record = phone.vault.record
    injection, began = _Injection(phone, case), time.monotonic()

    result = phone.call(case.operation, timeout_s=timeout_s)

    assert injection.time, f"the call did not reach the step: {result}"
    late_s = time.monotonic() - _latest_end(case, injection.time, began + timeout_s)
    assert late_s < SLACK_S, f"the call ended {late_s:.1f} s late"
    _check_result(case, result, injection.requests_before)
    if case.step in STORAGE[1:] and case.fault.endswith("hang"):
        assert phone.is_locked, "the lock was released while the store was at work"
    phone.settle(has_lock=(case.step, case.fault) != ("lock", "fail"))
    if case.step == "lock":
        assert "load" not in phone.steps or case.fault == "cancel", "the call went on after its end"
    has_committed = COMMITTING[case.operation] in injection.requests_before
    if case.step in LOCAL_FAULTS and not has_committed and case.fault != "cancel":
        assert phone.vault.record == record, "the record has changed"
    if case.operation == "recover":
        charged = len({attempt for attempt, _, _ in phone.vault.evaluated})
        assert charged <= (result.charged != "no"), f"{charged} guesses were counted: {result}"
    else:
        _finish_registration(phone, case)
    check_typo_and_right_password(phone)


def _timeout_s(phone, case):
    """A call that must run into its deadline gets the time to reach the fault on this machine."""
    if case.fault not in {"hang", "trickle"} or case.step == "unlock":
        return 60
    if case.step in {"lock", "load"}:
        return 1
    began = time.monotonic()
    _steps_of(phone, case.operation)
    return SLACK_S + 3 * (time.monotonic() - began)


def _latest_end(case, fault_time, deadline):
    wait_s = STORAGE_WAIT_S if case.step in STORAGE and case.fault.endswith("hang") else 0
    if case.fault.startswith("cancel") or case.step == "unlock":
        return fault_time + wait_s
    return max(deadline, fault_time + wait_s)


def _check_result(case, result, requests_before):
    kinds, words = _expected(case, requests_before)
    assert result.kind in kinds, f"expected {kinds}: {result}"
    if result.kind == "ok":
        assert result.has_key, "the call returned another key"
    elif result.kind != "cancelled":
        assert words in result.message, f"expected the words {words!r}: {result}"
        assert "a secret" not in result.message, f"the message quotes the app's error: {result}"
        assert result.has_app_failure == case.fault.startswith("fail"), f"wrong cause: {result}"


def _expected(case, requests_before):
    """The kinds of result that are right, and the words with which an error names its cause."""
    if case.fault.startswith("cancel"):
        # The cancellation can come too late if no further step waits for it.
        is_race = case.fault == "cancel" or case.step == "unlock"
        return {"cancelled", "ok"} if is_race else {"cancelled"}, ""
    if case.step in STORAGE:
        if FINISHING[case.operation] in requests_before:
            return {"ok"}, ""
        return {f"storage/{REASONS.get(case.fault, 'inaccessible')}"}, "state"
    if case.step == "token":
        return {TOKEN_ERRORS.get(case.fault, "denied")}, "token"
    if case.fault.endswith("lost"):
        return {"ok"}, ""
    if case.fault == "nonsense":
        return {"ok", "tampered"}, "malformed"
    return {"ok", "unavailable"}, "in time"


def _finish_registration(phone, case):
    resumed = phone.call("resume")
    assert resumed.kind == "ok", f"the registration cannot be resumed: {resumed}"
    if phone.vault.active is None:
        repeated = phone.call("register")
        assert repeated.has_key, f"the registration cannot be repeated: {repeated}"
    phone.leave_guesses(case.guesses_left)


def check_typo_and_right_password(phone):
    """The key must come back unless the typo itself has used the last guess."""
    is_due = phone.guesses_left != 1 or bool(phone.vault.evaluated)
    typo = phone.call("recover", TYPO)
    assert typo.kind in {"wrong-password", "exhausted"}, f"after the typo: {typo}"
    if is_due:
        right = phone.call("recover")
        assert right.has_key, f"after the right password: {right}"
