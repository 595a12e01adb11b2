"""What Compose itself reports about a project, with `.env` and the override files applied."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.transport.listening import ALL_ADDRESSES
from quorumvault_admin.site.host import NODE, NODE_LISTENERS, Listener
from quorumvault_engines.inputs.values import parse_address

OVERRIDE: Final = "docker-compose.override.yml"
_MONITOR: Final = r"--web\.listen-address=", f"its command in {OVERRIDE}"
_ADDRESSES: Final = [
    *(
        (NODE, name, f"{variable}:", f"ADDRESS in .env, or {variable} in {OVERRIDE}")
        for name, variable in NODE_LISTENERS.items()
    ),
    ("probe", "", r"--listen(?:=|\s+-\s)?", f"ADDRESS in .env, or its command in {OVERRIDE}"),
    ("prometheus", "", *_MONITOR),
    ("alertmanager", "", *_MONITOR),
]
"""For each listener: its service, its name, the text that precedes its address in Compose's output,
and where the operator sets that address."""


class ComposeView(NamedTuple):
    """Compose's output about a project. Both fields are empty while there is no Compose file."""

    config: str = ""
    """The output of `docker compose config`. Its parser relies on every version of Compose
    indenting a service by two spaces."""
    running: str = ""
    """The names of the services that run, separated by white space."""

    def listeners(self) -> list[Listener]:
        """The addresses on which the services will listen."""
        found = []
        for service, name, before, setting in _ADDRESSES:
            lines = re.search(rf"(?m)^  {service}:\n(?:(?:    .*)?\n)+", f"{self.config}\n")
            if value := lines and re.search(rf"""{before}\s*["']?([^\s"']+)""", lines[0]):
                # Prometheus allows an empty host, and `apply` will add the brackets to ADDRESS.
                text = re.sub(r"^(?=:\d+$)", ALL_ADDRESSES, value[1])
                text = re.sub(r"^([^[]*:.*:.*)(?=:\d+$)", r"[\1]", text)
                found.append(Listener(service, parse_address(text, setting), setting, name))
        return found
