"""Logs in to SFTP servers with the code of an earlier release, in a process of its own."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys

from tests.support import ROOT, releases

PROGRAM = """
import json, os, sys
from quorumvault.backup.errors import StorageError
from quorumvault.backup.storage import Storage

if os.path.isdir("quorumvault/storage"):
    from quorumvault.storage import ssh_config
else:  # releases up to 0.6.0
    from quorumvault.backup.storage import ssh_config

assert ssh_config.__file__.startswith(os.getcwd())
for line in sys.stdin:
    environment, url, options = json.loads(line)
    os.environ.update(environment)
    ssh_config.SYSTEM_CONFIG = os.path.expanduser("~/.ssh/system")
    try:
        Storage(url, options).close()
    except StorageError:
        print("false", flush=True)
    else:
        print("true", flush=True)
"""


@contextlib.contextmanager
def running(release, folder):
    """Yield a function that tells whether the release can log in with the current environment."""
    archive = ["git", "-C", ROOT, "archive", releases.COMMITS[release], "quorumvault"]
    unpack = ["tar", "-x", "-C", folder]
    subprocess.run(unpack, input=subprocess.check_output(archive), check=True)

    def gets_in(url, options):
        print(json.dumps([dict(os.environ), url, options]), file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM], cwd=folder, text=True, **pipes
    ) as process:
        yield gets_in
