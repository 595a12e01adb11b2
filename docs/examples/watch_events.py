"""Prints what a tenant's server would tell its users (docs/apps/events.md).

python watch_events.py connection.json events.token cursor.txt alice bob
"""

import sys
import time
from pathlib import Path

from quorumvault import Unavailable
from quorumvault.events import EventReader, account_hash

MESSAGES = {
    "account.wrong_guess": "Somebody tried your backup password. Tries left: {left}.",
    "account.exhausted": "No tries are left.",
    "account.key_released": "Your backup password was entered. If that was not you, contact us.",
    "account.locked": "Your backup key was destroyed. Set up backups again.",
    "account.replaced": "Your backup password or key was changed.",
    "account.deleted": "Your backup key was deleted.",
}
# Only the client says that the key has moved, and a thief of a token can say so too.
MOVED = (
    "Your backup key has moved to our new vault. If you have not just entered your backup password,"
    " somebody else may have deleted it: check your backup."
)


def catch_up(reader: EventReader, users: dict[str, str], cursor_file: Path) -> None:
    """Handle all new events. The cursor is saved last, so that a crash loses none."""
    while True:
        page = reader.read(cursor_file.read_text() if cursor_file.exists() else "oldest")
        for event in page.events:
            if event.type == "events.missing":
                print(f"some events may be missing: {event.data.reason}", file=sys.stderr)
            elif event.type in MESSAGES and (user := users.get(event.data.account or "")):
                text = MOVED if event.data.reason == "moved" else MESSAGES[event.type]
                print(f"to {user}: {text.format(left=event.data.guesses_remaining)}", flush=True)
        cursor_file.with_suffix(".new").write_text(page.cursor)
        cursor_file.with_suffix(".new").replace(cursor_file)
        if not page.more:
            return


def main(connection: str, token_file: str, cursor_file: str, *names: str) -> None:
    """Poll every second."""
    with EventReader.from_connection(connection, token=Path(token_file).read_text()) as reader:
        key = reader.account_key()
        users = {account_hash(key, name): name for name in names}  # an indexed column, in an app
        while True:
            try:
                catch_up(reader, users, Path(cursor_file))
            except Unavailable as error:
                print(error, file=sys.stderr)
            time.sleep(1)


if __name__ == "__main__":
    main(*sys.argv[1:])
