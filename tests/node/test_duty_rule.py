"""The lint rule that all long-lived work of nodes and services is a `Duty`.

Ruff's banned-api cannot do this, because it does not see methods such as `loop.create_task`.
"""

import ast
from collections import Counter

from tests.support import ROOT
from tests.support.docs.duties_page import documented_duties

FOLDERS = ("cluster", "hsm", "node", "quorumvault_admin/probe", "quorumvault_admin/vault_backup")
STARTERS = {
    "create_task",
    "ensure_future",
    "Task",
    "call_at",
    "call_later",
    "Thread",
    "Timer",
    "ThreadPoolExecutor",
}
ALLOWED = {
    "cluster/duties.py": (4, "the supervisor itself, and the timer of one timeout"),
    "cluster/threads.py": (1, "the fixed pools"),
    "cluster/host/runtime.py": (3, "an error in a tick or a stamp ends the process"),
    "cluster/storage/disk_thread.py": (1, "an error or a hang ends the process"),
    "hsm/pkcs11_thread.py": (1, "it survives errors, and a hang shows as an HSM that is away"),
    "node/log_writer.py": (1, "it outlives the event loop, and lost lines are counted"),
    "node/node.py": (1, "the time limit of a shutdown"),
    "cluster/transport/bundle.py": (1, "closes one link"),
    "cluster/transport/dial.py": (1, "one attempt to connect"),
    "cluster/transport/incoming.py": (1, "one connection"),
    "cluster/transport/links.py": (2, "closes links, or fetches one snapshot"),
    "cluster/transport/names.py": (1, "one lookup"),
    "cluster/transport/outgoing.py": (4, "one connection"),
    "cluster/transport/tcp.py": (2, "one transfer"),
    "node/admission/queue.py": (1, "one request"),
    "node/api/first_era.py": (1, "one request"),
    "node/config/cluster_updates.py": (1, "one request"),
    "node/console/state.py": (1, "one request"),
    "node/console/stream.py": (2, "one request"),
    "node/evaluation/combine.py": (3, "one request"),
    "node/evaluation/exchange.py": (1, "one request"),
    "node/evaluation/recent_shares.py": (1, "one request"),
    "node/evaluation/share_service.py": (1, "one request"),
    "node/listeners.py": (3, "one connection, or one pause"),
    "node/workers/channel.py": (1, "one request"),
    "node/workers/poll.py": (1, "one request"),
    "quorumvault_admin/probe/rounds.py": (1, "the command ends with it"),
    "quorumvault_admin/vault_backup/fetch.py": (2, "one request to each node"),
}
"""How many tasks, timers and threads a file starts without the supervisor, and why it may."""


def calls(names):
    for path in (path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")):
        text = path.read_text()
        if any(f"{name}(" in text for name in names):
            for call in (each for each in ast.walk(ast.parse(text)) if isinstance(each, ast.Call)):
                if getattr(call.func, "attr", getattr(call.func, "id", "")) in names:
                    yield path.relative_to(ROOT).as_posix(), call


def test_only_the_supervisor_starts_long_lived_work():
    found = dict(Counter(path for path, _ in calls(STARTERS)))
    advice = "make long-lived work a Duty (cluster/duties.py); add other work to ALLOWED"
    assert found == {path: count for path, (count, _) in ALLOWED.items()}, advice


def test_the_runbook_explains_every_duty():
    names = (call.args[0] for _, call in calls({"Duty", "_duty", "delivery"}))
    assert {each.value for each in names if isinstance(each, ast.Constant)} == documented_duties()
