"""``quorumvault node run``, which needs no terminal library.

A node would keep such libraries in memory for months, next to its keys. So the usual command line
of a service, `node run --config FILE`, starts the node directly. Any other command line goes to the
full parser, which reports mistakes.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from quorumvault_cli import collector
from quorumvault_cli.exits import EXIT_CODES, failing, require_linux

if TYPE_CHECKING:
    from collections.abc import Sequence


def config_in(words: Sequence[str]) -> Path | None:
    """Return the configuration file if the arguments are just `node run --config FILE`.

    Return None for any other arguments, or if the file cannot be read.
    """
    match words:
        case ["node", "run", "--config" | "-c", name]:
            pass
        case ["node", "run", option] if option.startswith("--config="):
            name = option.removeprefix("--config=")
        case _:
            return None
    return Path(name) if os.path.isfile(name) and os.access(name, os.R_OK) else None  # noqa: PTH113 - never raises


def run(config: Path) -> NoReturn:
    """Run the node, and exit with its code."""
    require_linux()
    # structlog imports rich if that is installed, for a console format that a node does not have.
    # None is Python's mark for a module that is absent.
    is_hidden = sys.modules.setdefault("rich", None) is None  # type: ignore[arg-type]
    try:
        from node import main
    finally:
        if is_hidden:
            del sys.modules["rich"]
    collector.resume()
    with failing(EXIT_CODES):
        sys.exit(main.run(config))
