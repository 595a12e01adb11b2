"""What a node and its commands do to their files, as episodes that a fault can interrupt.

Each episode runs node 1, or a command on its token, until the episode is over or the fault has
struck. It then does what an operator would do: repeat the command, or start the node again.
"""

from __future__ import annotations

import asyncio
import json
import secrets
import shutil
import time
import urllib.request
from contextlib import closing

from chaos.local.python_process import QUORUMVAULT
from quorumvault_admin.client import AdminClient
from tests.support import forked, write_faults
from tests.support.forked_nodes import ForkedProcess
from tests.support.system.accounts import Account
from tests.support.system.harness import Vault5
from tests.support.system.judgement import leader, metric
from tests.support.system.plain_client import RefusedError
from tests.support.waiting import wait_until
from tests.support.write_faults import WriteFaults

PASSWORD, KEY = b"correct horse", bytes(range(32))
LOCAL = "quorumvault_cli.local"
TIMEOUT_S = 120


class InterruptedVault(Vault5):
    """Nodes 2 and 3 run beside node 1, so that no key comes back without node 1's share."""

    def prepare(self) -> None:
        self.node = self.cluster.nodes[1]
        self.account = None
        for node in self.cluster.nodes.values():
            shutil.copytree(node.token_dir, node.folder / "new-tokens")
            node.log.symlink_to(self.root / f"node-{node.id}.log")

    def token(self, account: str) -> str:
        """One account serves all rounds, which take hours."""
        return super().token(account, exp=int(time.time()) + 23 * 3600)

    def play(self, episode, target=None, fault=None) -> WriteFaults:
        """Play an episode with a fault at the target, and require that node 1 serves afterwards."""
        self.kill(1)
        self.spawn(*(n for n in (2, 3) if not self.cluster.nodes[n].running))
        self.node.log.write_bytes(b"")
        self._faults = faults = WriteFaults(self.node.folder)
        self._begin = lambda: faults.begin(target, fault)
        try:
            episode(self)
        finally:
            faults.end()
        if faults.was_injected and fault is write_faults.kill:
            self.call(self.node.until_ended())
        self._require_service()
        assert list(self.node.token_dir.glob("*/*copy*")) == []
        return faults

    def first_start(self) -> None:
        self.kill(*self.ids)
        self.account = None
        for node in self.cluster.nodes.values():
            shutil.rmtree(node.data_dir, ignore_errors=True)
            shutil.rmtree(node.token_dir)
            shutil.copytree(node.folder / "new-tokens", node.token_dir)
        self.spawn(2, 3)
        self.later_start()

    def later_start(self) -> None:
        self._begin()
        self._run_node()
        self._until(self._is_ready, "node 1 is ready")

    def stamp(self) -> None:
        self._run_node()
        self.until_ready(1)
        led = wait_until(lambda: leader(self, 0), "a leader")
        before = set(self.node.token_dir.glob("*/*.object"))
        self._begin()
        request = json.dumps({"shard": 0, "to": 3 if led == 2 else 2}).encode()
        admin = AdminClient.from_connection(self.connection_file)
        admin.call(led, "POST", "/v1/leader/transfer", request, TIMEOUT_S)
        self._until(lambda: not all(each.exists() for each in before), "the old stamp is gone")

    def login_after_the_hsm_was_away(self) -> None:
        self._run_node()
        self.until_ready(1)
        away = self.node.token_dir.rename(self.root / "away")
        try:
            wait_until(lambda: metric(self, 1, "quorumvault_hsm_up") == 0, "the HSM is away")
            self._begin()
        finally:
            away.rename(self.node.token_dir)
        self._until(self._is_ready, "the HSM is back")

    def doctor(self) -> None:
        self._begin()
        self._run_command(forked.PROGRAM, "doctor", "--config", self.node.config)

    def change_of_the_pin(self) -> None:
        new, pin = self.node.folder / "pin.new", secrets.token_hex(8)
        new.write_text(pin)
        self._begin()
        self._run_command(LOCAL, "change-pin")
        if new.exists():
            repeated = forked.run(["change-pin"], self._environment(), module=LOCAL)
            assert repeated.returncode == 0, repeated.stderr
        assert (self.node.folder / "pin").read_text() == pin

    def _environment(self) -> dict[str, str]:
        return {**self.node.environment, "QUORUMVAULT_LOCAL_CONFIG": str(self.node.config)}

    def _start(self, module: str, *arguments: object) -> ForkedProcess:
        words = self._faults.arguments(module, *arguments)
        with self.node.log.open("ab") as log:
            return self.on_loop(
                ForkedProcess, words, self._environment(), log, log, write_faults.__name__
            )

    def _run_node(self) -> None:
        self.node.process = self._start(forked.PROGRAM, *self.node.argv[len(QUORUMVAULT) :])

    def _run_command(self, module: str, *arguments: object) -> None:
        self.call(asyncio.wait_for(self._start(module, *arguments).wait(), TIMEOUT_S))

    def _until(self, is_over, what: str) -> None:
        wait_until(lambda: self._faults.was_injected or is_over(), what, TIMEOUT_S)

    def _is_ready(self) -> bool:
        try:
            with urllib.request.urlopen(f"{self.ops_url(1)}/readyz", timeout=5):  # noqa: S310
                return True
        except OSError:
            return False

    def _require_service(self) -> None:
        """A failed write may end the node. After one more start, it must keep running."""
        was_restarted = False

        def serves() -> bool:
            nonlocal was_restarted
            if not self.node.running:
                assert not was_restarted, self.node.last_line()
                was_restarted = True
                self.call(self.node.until_ended())
                self.spawn(1)
            return self._is_ready() and self._returns_the_key()

        wait_until(serves, "node 1 serves", TIMEOUT_S)

    def _returns_the_key(self) -> bool:
        with closing(self.account or Account(self, "alice")) as account:
            try:
                if self.account is None:
                    account.register(1, PASSWORD, KEY)
                    self.account = account
                key = account.recover(1, PASSWORD)
            except (OSError, RefusedError):  # The node may still be suffering from the fault.
                return False
        assert key == KEY
        return True
