"""The entry point of deploy/compose.sh."""

from __future__ import annotations

import os
import signal
import sys
from functools import partial
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, StackError, env_file, lifecycle, recovery, say, settings, tasks
from stackctl.docker import need_docker
from stackctl.incidents import practice
from stackctl.stack import Stack, lock

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

COMMANDS: Final[dict[str, Callable[[Stack, Sequence[str]], None]]] = {
    "up": lifecycle.up,
    "roll": lifecycle.roll,
    "reload": lifecycle.reload,
    "status": lifecycle.status,
    "stop": lifecycle.stop,
    "down": lifecycle.down,
    "incident": practice.incident,
    "replace": recovery.replace,
    "restore": recovery.restore,
    "rotate-authority": tasks.rotate_authority,
    "signing-keys": tasks.add_signing_keys,
    "finalize": tasks.finalize,
    "grant": tasks.grant,
    "withdraw": tasks.withdraw,
    **{step: partial(tasks.operate, step) for step in ("backup", "backups", "renew")},
}


def main(command: str = "", *options: str) -> int:
    """Run a command; returns its exit code."""
    if command not in COMMANDS:
        say(f"usage: deploy/compose.sh {'|'.join(COMMANDS)} [OPTION…]")
        return 2
    os.umask(0o022)  # the containers' users read mounted folders; the stack's own has mode 0700
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for warning in env_file.warnings(DEPLOY / ".env"):
            say(warning)
        usual = env_file.read(DEPLOY / ".env").get("COMPOSE_PROJECT_NAME")
        named = settings.PROJECT.read(os.environ) or settings.COMPOSE_PROJECT.read(os.environ)
        project = named or usual or settings.DEFAULT_PROJECT
        need_docker()
        if command != "status":
            lock(project)
        COMMANDS[command](Stack(project, is_usual=project == usual), options)
    except StackError as error:
        if str(error):
            say(str(error))
        return error.code
    except OSError as error:
        say(f"{error}: correct that, or run this as the user who created the vault")
        return 1
    except KeyboardInterrupt:
        say(f"Interrupted. 'make {command}' can be run again; 'make status' shows the vault.")
        return 130
    return 0


sys.exit(main(*sys.argv[1:]))
