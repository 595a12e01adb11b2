"""Keeps the SDK's state of each account in a row of a database (python.md, Your own storage).

    vault.for_account(token=user.token, state_file=StateRow("states.db", user.id))

The lock is a lease in the same row, so it ends even if its process dies. Each statement is a
transaction of its own. With several machines, use the database's clock in place of `time.time`.

With Flask-SQLAlchemy, do not use `db.session`, which holds the caller's transaction. Begin each
method with `with Session(db.engine) as session, session.begin():`, and make the connection pool
large enough for this extra connection.
"""

import sqlite3
import time
import uuid
from contextlib import closing

LEASE_S = 120
"""Well above the `timeout_s` of a call. After a kill, the account is in use for this long."""

SCHEMA = """CREATE TABLE IF NOT EXISTS vault_state (
    account TEXT PRIMARY KEY, state BLOB, holder TEXT, held_until REAL NOT NULL
)"""


class StateRow:
    """A `quorumvault.StateStore`. Make a new one for each `for_account`."""

    def __init__(self, database: str, account: str) -> None:
        self.database, self.account = database, account
        self.holder = uuid.uuid4().hex

    def acquire(self) -> bool:
        """Take the lease if the row is new or its last lease is over."""
        return bool(
            self._run(
                "INSERT INTO vault_state VALUES (:account, NULL, :holder, :now + :lease)"
                " ON CONFLICT (account) DO UPDATE SET holder = :holder, held_until = :now + :lease"
                " WHERE vault_state.held_until <= :now RETURNING account",
                now=time.time(),
                lease=LEASE_S,
            )
        )

    def load(self) -> bytes | None:
        """Read from the primary database, never from a replica or a cache."""
        rows = self._run("SELECT state FROM vault_state WHERE account = :account")
        return rows[0][0] if rows else None

    def save(self, state: bytes) -> None:
        """Write only as the holder, so that a call that has lost its lease changes nothing."""
        if not self._run(
            "UPDATE vault_state SET state = :state"
            " WHERE account = :account AND holder = :holder RETURNING account",
            state=state,
        ):
            raise TimeoutError("the lease has passed to another call")

    def release(self) -> None:
        """End the lease, unless another call has it by now."""
        self._run(
            "UPDATE vault_state SET held_until = 0 WHERE account = :account AND holder = :holder"
        )

    def _run(self, statement: str, **values: object) -> list[tuple[bytes]]:
        """Commit one statement on its own connection, because the SDK calls from any thread."""
        with closing(sqlite3.connect(self.database, timeout=5)) as connection, connection:
            connection.execute("PRAGMA synchronous = EXTRA")  # a commit survives a power failure
            connection.execute("PRAGMA secure_delete = ON")  # a finished attempt leaves no copy
            connection.execute(SCHEMA)
            values |= {"account": self.account, "holder": self.holder}
            return connection.execute(statement, values).fetchall()
