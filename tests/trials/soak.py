"""Runs `key_service` under random faults of five real nodes: `make soak-sdk MINUTES=60`.

After each call the vault's own count is compared with what the result or the error said.
"""

import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from quorumvault import Unavailable, Vault
from tests.support.system.harness import vault5

USERS = 4
HANG_S = 60
INTERRUPTED = {"Unavailable", "abandoned"}


class User:
    def __init__(self, account, url, vault, done):
        self.account, self.url, self.done = account, url, done
        self.observer = vault.for_account(account, state_file=None)
        self.password = "first"
        self.key = self.observer.register(self.password).backup_key.hex()
        self.outcomes = Counter()

    def call(self, method, *arguments):
        body = {
            "account": self.account,
            "method": method,
            "arguments": arguments,
            "way": random.choice(["blocking", "pool", "asyncio"]),
            "patience_s": random.choice([None, random.uniform(0, 0.6)]),
        }
        with urllib.request.urlopen(self.url, json.dumps(body).encode(), HANG_S) as response:  # noqa: S310
            answer = json.load(response)
        self.outcomes[f"{method}: {answer['outcome']}, charged {answer.get('charged', '-')}"] += 1
        return answer

    def status(self):
        until = time.monotonic() + 300
        while True:
            try:
                return self.observer.status()
            except Unavailable:
                assert time.monotonic() < until, "the vault did not come back"

    def guess(self, password):
        """However often it is interrupted, one typed password costs one guess."""
        before, maybe_charged = self.status(), False
        while (answer := self.call("recover", password))["outcome"] in INTERRUPTED:
            maybe_charged |= answer["charged"] != "no"
            now = self.status()
            if now.era == before.era:
                cost = before.guesses_remaining - now.guesses_remaining
                assert (answer["charged"] == "yes") <= cost <= maybe_charged, (answer, before, now)
        now = self.status()
        if password == self.password:
            assert answer.get("key") == self.key, answer
            assert now.guesses_remaining == now.limit, (answer, before, now)
        else:
            assert answer["outcome"] == "WrongPassword", answer
            assert answer["remaining"] == now.guesses_remaining == before.guesses_remaining - 1, (
                answer,
                before,
                now,
            )

    def change_password(self):
        before, new = self.status(), os.urandom(4).hex()
        first = answer = self.call("change_password", self.password, new)
        while answer["outcome"] in INTERRUPTED:
            answer = self.call("resume_registration")
        assert answer["outcome"] in {"done", "nothing"}, answer
        if self.status().registration_id != before.registration_id:
            assert "may be active" in first.get("message", "may be active"), first
            self.password = new
        self.guess(self.password)

    def live(self):
        try:
            while not self.done.wait(random.uniform(0, 6)):
                draw = random.random()
                if draw < 0.15:
                    self.change_password()
                elif draw < 0.6 and self.status().guesses_remaining > 4:
                    self.guess(os.urandom(4).hex())
                else:
                    self.guess(self.password)
            self.guess(self.password)
        finally:
            self.done.set()
        return self.outcomes


def fault(nodes, done):
    kind, chosen = (
        random.choice(["kill", "pause", "cut"]),
        random.sample(nodes.ids, random.choice([1, 2, 3])),
    )
    if kind == "kill":
        nodes.kill(*chosen)
    else:
        for node in chosen:
            nodes.on_loop(
                nodes.cluster.pause if kind == "pause" else nodes.cluster.wan.isolate, node
            )
    done.wait(random.uniform(2, 15))
    if kind == "kill":
        nodes.spawn(*chosen)
    for node in chosen:
        nodes.on_loop(nodes.cluster.resume, node)
    nodes.on_loop(nodes.cluster.wan.heal)
    return f"fault: {kind} {len(chosen)}"


def main(minutes):
    done, counts = threading.Event(), Counter()
    with (
        tempfile.TemporaryDirectory() as root,
        vault5(Path(root), shards=2, wan="lan") as nodes,
        socket.create_server(("127.0.0.1", 0)) as listener,
        Vault.from_connection(
            nodes.connection_file, "-", state_file=None, hazmat_identity_ksf=True
        ) as vault,
        ThreadPoolExecutor(USERS) as threads,
    ):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        users = [User(f"user-{number}", url, vault, done) for number in range(USERS)]
        options = [
            "--preload",
            "--no-control-socket",
            f"--workers={USERS}",
            "--timeout=0",
            f"--bind=fd://{listener.fileno()}",
        ]
        service = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", *options, "key_service:app"],
            cwd=Path(__file__).parent,
            env=os.environ | {"QUORUMVAULT_CONNECTION": str(nodes.connection_file)},
            pass_fds=[listener.fileno()],
        )
        try:
            lives = [threads.submit(user.live) for user in users]
            until = time.monotonic() + 60 * minutes
            while not done.wait(random.uniform(15, 30)) and time.monotonic() < until:
                counts[fault(nodes, done)] += 1
            done.set()
            for life in lives:
                counts += life.result()
        finally:
            done.set()
            service.terminate()
            service.wait()
    sys.stdout.writelines(f"{count:6} {what}\n" for what, count in sorted(counts.items()))


if __name__ == "__main__":
    main(float(sys.argv[1]))
