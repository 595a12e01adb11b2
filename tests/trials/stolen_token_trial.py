"""A copy of the owner's token guesses for some minutes, at tenants with and without sign-in rules.

In the middle the owner signs in again and types the right password.

    MINUTES=10 .venv/bin/pytest -s tests/trials/stolen_token_trial.py

The grace period is a quarter of the run. Clients skip Argon2.
"""

from __future__ import annotations

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby

import pytest

from quorumvault import Vault, VaultError, WrongPassword
from quorumvault.events import EventReader, account_hash
from tests.support.system.harness import vault5
from tests.support.system.subscriptions import subscribed, token_of
from tests.support.waiting import wait_until

RUN_S = 60 * max(1, int(os.environ.get("MINUTES", "1")))
PAUSE_S = 1.0
PASSWORD, KEY = "the right password", b"the backup key"
TENANTS = {
    "no-rules": "",
    "per-sign-in": "guesses_per_sign_in = 3",
    "both-rules": "guesses_per_sign_in = 3\nmax_auth_age_s = 60",
}


class Theft:
    """One account of one tenant."""

    def __init__(self, vault, tenant):
        self.vault, self.tenant = vault, tenant
        self.thief: list[tuple[float, str]] = []
        self.spent = 0

    def sign_in(self):
        now = int(time.time())
        return self.vault.token("alice", iss=self.tenant, auth_time=now, exp=now + 2 * RUN_S)

    def client(self, token):
        urls, ca = [self.vault.url(node) for node in self.vault.ids], self.vault.ca_file
        return Vault(urls, ca_file=ca, token=token, state_file=None, hazmat_identity_ksf=True)

    def recover(self, client, password):
        try:
            assert client.recover(password) == KEY
        except WrongPassword as error:
            self.spent += error.counted
            return f"WrongPassword, {error.remaining} left"
        except VaultError as error:
            return type(error).__name__
        return "got the key"

    def guess_until(self, thief, end):
        while time.time() < end:
            result = self.recover(thief, f"guess {len(self.thief)}")
            self.thief.append((time.time(), result))
            time.sleep(PAUSE_S)

    def run(self):
        token = self.sign_in()
        with self.client(token) as owner:
            owner.register(PASSWORD, KEY)
        self.began = time.time()
        with self.client(token) as thief, ThreadPoolExecutor(1) as pool:
            guessing = pool.submit(self.guess_until, thief, self.began + RUN_S)
            time.sleep(RUN_S / 2)
            with self.client(self.sign_in()) as owner:
                self.owner_saw, self.owner_at = self.recover(owner, PASSWORD), time.time()
            guessing.result()
        return self

    def report(self, app):
        """Print the timeline; the webhook and the cursor must both tell every spent guess."""
        token = token_of(self.vault, self.tenant)
        with EventReader.from_connection(self.vault.connection_file, token=token) as reader:
            alice, read = account_hash(reader.account_key(), "alice"), reader.read().events
        wait_until(lambda: set(read) <= set(app.events), "all webhooks")
        hooks = [(at, event) for at, event in app.timed_events if event.data.account == alice]
        rows = [(self.owner_at, "owner", f"fresh sign-in, right password: {self.owner_saw}")]
        for at, event in hooks:
            left = event.data.guesses_remaining
            rows.append((at, "app", event.type + ("" if left is None else f", {left} left")))
        for result, group in groupby(self.thief, key=lambda each: each[1]):
            first, *more = [at for at, _ in group]
            again = f" ({1 + len(more)} times, until {more[-1] - self.began:.0f} s)" if more else ""
            rows.append((first, "thief", result + again))
        sys.stdout.write(
            f"\n{self.tenant}: {len(self.thief)} tries in {RUN_S} s spent {self.spent} guesses; "
            f"{len(hooks)} webhooks for {len(read)} events\n"
        )
        for at, who, text in sorted(rows):
            sys.stdout.write(f"{at - self.began:7.1f} s  {who:5}  {text}\n")
        assert sum(event.type == "account.wrong_guess" for event in read) == self.spent


@pytest.mark.search
@pytest.mark.timeout(RUN_S + 300)
def test_a_stolen_token_destroys_the_key_only_without_the_rules(tmp_path):
    with vault5(tmp_path, shards=4, grace_s=RUN_S // 4) as vault, subscribed(vault, TENANTS) as app:
        with ThreadPoolExecutor(len(TENANTS)) as pool:
            thefts = list(pool.map(Theft.run, [Theft(vault, tenant) for tenant in TENANTS]))
        for theft in thefts:
            theft.report(app)
    unprotected, per_sign_in, both = thefts
    assert (unprotected.spent, unprotected.owner_saw) in {(10, "Locked"), (10, "Exhausted")}
    assert per_sign_in.owner_saw == both.owner_saw == "got the key"
    assert per_sign_in.spent == both.spent == 3
