"""Which nodes serve clients, and which of them may be stopped."""

from __future__ import annotations

import http.client
import json
import time
from contextlib import closing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from stackctl import SEATS, StackError
from stackctl.docker import last_log_lines, run, tail

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from stackctl.stack import Stack

POLL_S: Final = 0.5
REQUEST_S: Final = 3
MAY_FAIL: Final = 2
TOKEN_SETTINGS: Final = ("tenants", "token claims", "token keys", "token algorithms")


@dataclass(frozen=True)
class Problem:
    """Why a node does not serve."""

    why: str
    """The reason in words. It is only shown to the user, and no decision depends on it."""
    is_drained: bool = False
    """An operator has drained the node, and it still takes part in a quorum."""


Problems = dict[int, Problem]
"""The nodes that do not serve, by seat."""


def next_to_restart(pending: Sequence[int], problems: Problems) -> int | None:
    """Return the first of the pending seats whose node may be stopped now."""
    return next((seat for seat in pending if may_restart(seat, problems)), None)


def may_restart(seat: int, problems: Problems) -> bool:
    """Whether the node in this seat may be stopped now.

    A node that works, even a drained one, may stop only while all others serve. A broken node may
    also stop while a quorum serves, because a restart may repair it.

    This is the rule of `quorumvault_admin.quorum`, which cannot be imported without an
    installation. Unlike there, a silent node counts as broken, because the stack has no `--force`.
    tests/support/deploy/restart_cases.py has the cases for both.
    """
    if seat in problems and not problems[seat].is_drained:
        return len(problems) <= MAY_FAIL
    return problems.keys() <= {seat}


def problem_at(port: int) -> Problem | None:
    """Ask the node at this ops port why it does not serve; None if it is ready."""
    try:
        answer, body = _get(port, "/readyz")
    except (OSError, http.client.HTTPException) as error:
        return Problem(_no_answer(port, error))
    why = _failed_checks(answer, body)
    if not why:
        return None
    status = _status(port)
    if status.get("ready"):  # It has become ready between the two requests.
        return None
    is_drained = bool(status) and status["draining"] and not status["leaving"]
    return Problem(why, is_drained and status["checks"]["quorum"]["ok"])


def is_stuck(port: int) -> bool:
    """Whether the node at this ops port gives no status report, or has halted."""
    return bool(_status(port).get("halted", True))


def _status(port: int) -> dict[str, Any]:
    """The status report of the node at this ops port; empty if it gives none."""
    try:
        _, body = _get(port, "/console/node.json")
        return dict(json.loads(body)["status"])
    except (OSError, http.client.HTTPException, ValueError, KeyError):
        return {}


def _get(port: int, path: str) -> tuple[http.client.HTTPResponse, bytes]:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=REQUEST_S)) as server:
        server.request("GET", path)
        answer = server.getresponse()
        return answer, answer.read()


def why_not_ready(port: int, path: str) -> str:
    """Describe the checks that fail at a published port; empty if the service is ready."""
    try:
        answer, body = _get(port, path)
    except (OSError, http.client.HTTPException) as error:
        return _no_answer(port, error)
    return _failed_checks(answer, body)


def _no_answer(port: int, error: Exception) -> str:
    return f"port {port} does not answer ({error})"


def _failed_checks(answer: http.client.HTTPResponse, body: bytes) -> str:
    if answer.status == 200:
        return ""
    lines = body.decode(errors="replace").splitlines()
    return "; ".join(each for each in lines if each.startswith("[-]")) or answer.reason


def unready(stack: Stack) -> Problems:
    """Return the nodes that are not ready, according to Docker and to their own checks."""
    stack.refresh()
    return {seat: problem for seat in SEATS if (problem := _problem_of(stack, seat))}


def _problem_of(stack: Stack, seat: int) -> Problem | None:
    if (status := stack.status(f"node-{seat}")) != "running":
        why = f"its container is {status}. {memory_kills(stack).get(seat, '')}"
        return Problem(why.rstrip(". "))
    node, mesh = stack.containers[f"node-{seat}"], f"{stack.project}_mesh"
    if node.address != (own := f"{stack.settings.net}.0.1{seat}"):
        cut = f"'docker network disconnect {mesh} {node.name}', then " if node.address else ""
        return Problem(
            f"it belongs at {own} on the mesh: "
            f"{cut}'docker network connect --ip {own} {mesh} {node.name}'"
        )
    return problem_at(stack.settings.node_ports(seat)[-1])


def memory_kills(stack: Stack) -> dict[int, str]:
    """Return a message for each seat whose node was killed because it ran out of memory.

    Once a container has restarted, only Docker's events show such a kill.
    """
    span = ("--since=24h", f"--until={time.time()}")
    recent = run(
        "docker", "events", *span, "--filter=event=oom", "--format={{.Actor.Attributes.name}}"
    )
    return {
        seat: f"{node.name} was killed because it ran out of memory: raise mem_limit and "
        "memswap_limit in an override (docs/operate/tuning.md says how much it needs)"
        for seat in SEATS
        if (node := stack.containers.get(f"node-{seat}"))
        and (node.out_of_memory or (node.restarts and node.name in recent.stdout.split()))
    }


def has_lost_files(port: int) -> bool:
    """Whether the node at this ops port reports that its check `files` fails.

    A node that gives no report counts as having its files, because otherwise a node that hangs
    could never be restarted.
    """
    files = _status(port).get("checks", {}).get("files")
    return files is not None and not files["ok"]


def refuse_to_lose_data(stack: Stack, seats: Collection[int]) -> None:
    """Refuse to stop a node whose files were deleted while it was running.

    Its process still has the files open, and so holds the last copy of them.
    """
    for seat in seats:
        if has_lost_files(stack.state.settings.node_ports(seat)[-1]):
            raise StackError(
                f"the files of {stack.project}-node-{seat} are gone, and only its process still "
                "has them, so it was not stopped: follow docs/runbooks/FilesGone.md"
            )


def _tenants_differ(stack: Stack) -> bool:
    """Whether the nodes report different settings for tokens, as they do during a change."""
    digests: set[tuple[str, str]] = set()
    for seat in SEATS:
        settings = _status(stack.settings.node_ports(seat)[-1]).get("settings", {})
        digests.update(each for each in settings.items() if each[0] in TOKEN_SETTINGS)
    return len(digests) > len(dict(digests))


def _unserved(stack: Stack) -> Problems:
    """Run the client probe against each published port, and return the seats that fail.

    The probe registers a key, guesses and deletes. A registration needs three nodes that agree on
    the account. So while the nodes' tenant settings differ, a node only has to answer the probe's
    first request. Otherwise a change of those settings could be neither completed nor taken back.
    """
    done = stack.client("probe", "--output=json")
    if not done.stdout:
        raise StackError(f"{tail(done)}\nthe client probe did not run: read the lines above")
    seats = {stack.node_id(seat): seat for seat in SEATS}
    failed = [each for each in json.loads(done.stdout)["nodes"] if not each["well"]]
    if failed and _tenants_differ(stack):
        failed = [each for each in failed if each["failed"] == "look"]
    return {
        seats[each["node"]]: Problem(f"a client's request failed: {each['why']}") for each in failed
    }


def wait(
    stack: Stack, enough: Callable[[Problems], bool], failure: str, *, probe: bool = True
) -> Problems:
    """Wait until `enough` accepts the nodes' problems, and return the remaining ones.

    The problems come from the readiness checks and the client probe. It raises StackError at once
    if `enough` needs a node that is not running, or that has crashed during the wait.
    """
    deadline = time.monotonic() + int(stack.settings.ready_s)
    before = stack.containers
    while True:
        problems = unready(stack)
        if enough(problems):
            problems = (_unserved(stack) if probe else {}) | problems
            if enough(problems):
                return problems
        dead = {
            seat: Problem(f"{problem.why}\n{last_log_lines(f'{stack.project}-{node}')}")
            for seat, problem in problems.items()
            if stack.status(node := f"node-{seat}") != "running"
            or (node in before and stack.containers[node].restarts > before[node].restarts)
        }
        if not enough(dead) or time.monotonic() >= deadline:
            lines = [
                f"{stack.project}-node-{seat} does not serve: {problem.why}"
                for seat, problem in sorted((problems if enough(dead) else dead).items())
            ]
            if any(each.is_drained for each in problems.values()):
                lines.append("docs/runbooks/DrainedLong.md says how to undrain a node.")
            raise StackError("\n".join([*lines, failure]))
        time.sleep(POLL_S)


def wait_for(stack: Stack, seats: Collection[int], failure: str) -> Problems:
    """Wait until these seats serve; returns the problems of the others."""
    return wait(stack, lambda problems: problems.keys().isdisjoint(seats), failure)


def wait_for_monitors(stack: Stack) -> None:
    """Wait for Prometheus, Alertmanager and Grafana, if they are wanted."""
    deadline = time.monotonic() + int(stack.settings.ready_s)
    for name, port in stack.settings.monitors.items():
        while why := why_not_ready(port, "/api/health" if name == "grafana" else "/-/ready"):
            if time.monotonic() >= deadline:
                raise StackError(
                    f"{name} is not ready: {why}. 'docker logs {stack.project}-{name}' says why; "
                    "'make up MONITORING=no' starts without it"
                )
            time.sleep(POLL_S)
