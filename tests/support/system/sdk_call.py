"""Makes one call with the SDK of any build, and prints its outcome as JSON.

    python sdk_call.py CONNECTION ACCOUNT STATE_FILE DIES_AFTER METHOD [PASSWORD ...]

The process dies when the SDK logs a reply to a request that matches DIES_AFTER, unless that is
empty. So the vault has acted on the request, and the state file does not know it.
"""

import json
import logging
import os
import re
import sys

import quorumvault
from quorumvault import RecordStatus, Registered, Vault, VaultError


def plain(result: object) -> object:
    match result:
        case bytes():
            return result.hex()
        case Registered():
            return plain(result.backup_key) or "registered"
        case RecordStatus():
            return [result.state, result.guesses_remaining, result.mine]
        case quorumvault.WrongPassword():
            return ["WrongPassword", result.remaining]
        case VaultError():
            return type(result).__name__
    return result


def main(connection, account, state_file, dies_after, method, *passwords) -> None:
    def report(outcome: object) -> None:
        os.write(1, json.dumps({"sdk": quorumvault.__file__, "outcome": outcome}).encode())

    def die_if_due(record: logging.LogRecord) -> bool:
        if dies_after and re.match(dies_after, record.getMessage()):
            report("died")
            os._exit(0)
        return True

    log = logging.getLogger("quorumvault")
    log.setLevel(logging.INFO)
    log.addFilter(die_if_due)
    with Vault.from_connection(connection, account, state_file=state_file) as vault:
        try:
            if method == "replace":
                report(plain(vault.register(*passwords, replace=True)))
            elif method == "delete_finally":
                report(plain(vault.delete(final=True)))
            else:
                report(plain(getattr(vault, method)(*passwords)))
        except VaultError as error:
            sys.stderr.write(f"{error}\n")
            report(plain(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
