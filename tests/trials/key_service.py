"""A small web service on the SDK, for `gunicorn --preload`: threads, a process pool and asyncio."""

import asyncio
import functools
import json
import os
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from quorumvault import AsyncVault, Vault, VaultError

CONNECTION = Path(os.environ["QUORUMVAULT_CONNECTION"])
TIMEOUT_S = 10
OPTIONS = {"timeout_s": TIMEOUT_S, "hazmat_identity_ksf": True}

vault = Vault.from_connection(CONNECTION, "service", state_file=None, **OPTIONS)
vault.status()  # so that the workers inherit a thread and open connections


def state_file(account):
    return CONNECTION.parent / "states" / account


def blocking(account, method, arguments):
    return getattr(vault.for_account(account, state_file=state_file(account)), method)(*arguments)


@functools.cache
def pool():
    return ProcessPoolExecutor(1)


async def with_asyncio(account, method, arguments, patience_s):
    async with AsyncVault.from_connection(
        CONNECTION, account, state_file=state_file(account), **OPTIONS
    ) as own:
        return await asyncio.wait_for(getattr(own, method)(*arguments), patience_s)


def serve(way, patience_s, **call):
    try:
        if way == "pool":
            result = pool().submit(blocking, **call).result()
        elif way == "asyncio":
            result = asyncio.run(with_asyncio(**call, patience_s=patience_s))
        else:
            result = blocking(**call)
    except VaultError as error:
        return {"outcome": type(error).__name__, "message": str(error)} | vars(error)
    except TimeoutError:
        return {"outcome": "abandoned", "charged": "unknown"}
    key = getattr(result, "backup_key", result)
    return {"outcome": "done" if result else "nothing", "key": key and key.hex()}


def app(environ, start_response):
    answer = serve(**json.load(environ["wsgi.input"]))
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(answer, default=repr).encode()]
