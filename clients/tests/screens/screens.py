"""Performs one cell of the manual's table for each line of input. test_screens.py fills them in."""

import sys
from base64 import b64decode, b64encode

from quorumvault import Recovered, Registered, Vault, backup_key
from quorumvault_engines.encoding import b64u_decode, b64u_encode

TABLE = {
    # CELLS
}
names = dict(vars(backup_key))


def perform(line):
    row, file, state, token, password, old, key, registration, text, name, check = line.split("\t")
    names.update(password=password, old=old, text=text, key_ids=[name])
    names.update(key=b64decode(key), id=b64u_decode(registration) or None, check=b64decode(check))
    with Vault.from_connection(file, token=token, state_file=state) as vault:
        value = eval(TABLE[row], names | {"vault": vault})  # noqa: S307 - the manual's own code
    if isinstance(value, Registered | Recovered):
        names["result"] = value
    if isinstance(value, bytes):
        return b64u_encode(value) if row == "Take the id" else b64encode(value).decode()
    return str(value).lower().replace("\n", " ") if isinstance(value, str | bool) else ""


for request in sys.stdin:
    try:
        outcome, text = "ok", perform(request.removesuffix("\n"))
    except Exception as error:  # noqa: BLE001
        outcome, text = type(error).__name__, str(error)
    print(outcome, text, sep="\t", flush=True)  # noqa: T201
