"""Gives the demo's tenant what a real one has: the sign-in limits and a webhook.

These settings last for one run of the demo. Their lines in node.toml are marked, so that the next
demo with the same --root removes these lines, and leaves the user's own settings alone.
"""

from __future__ import annotations

import base64
import re
import secrets
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import tomlkit
from typer import echo

from node.config.delivery import is_https
from quorumvault._demo_control import EVENTS_TOKEN_FILE, WEBHOOK_SECRET_FILE
from quorumvault_admin.site.tenant_tables import SIGN_IN_LIMITS
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.events import SECRET_PREFIX
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from pathlib import Path

    from chaos.local.cluster import ProcessCluster

_MARK: Final = "# the next demo removes this line"
_MARKED_LINES: Final = re.compile(rf"^.* {_MARK}\n", re.MULTILINE)


@dataclass(frozen=True)
class TenantOptions:
    """The options `--sign-in-limits` and `--webhook`; raises InputError for a bad URL."""

    sign_in_limits: bool
    webhook: str | None

    def __post_init__(self) -> None:
        if self.webhook is not None:
            try:
                is_https(self.webhook, private=True)
            except ValueError as error:
                raise InputError(f"--webhook: {error}") from None

    def configure(self, cluster: ProcessCluster) -> None:
        """Write these options to every node.toml, in place of those of an earlier run.

        Raises:
            InputError: the user's own settings contradict them. No file was changed.

        """
        paths = [node.config for node in cluster.nodes.values()]
        configs = {path: self._amended(path, cluster.root) for path in paths}
        if self.webhook is not None:
            _create_secrets(cluster.root)
        for path, text in configs.items():
            if text != path.read_text("utf-8"):
                replace_file(path, text.encode(), 0o644)

    def environment(self, root: Path) -> dict[str, str]:
        """The webhook's secrets, for the command of `--exec`."""
        if self.webhook is None:
            return {}
        return {
            "QUORUMVAULT_WEBHOOK_SECRET": (root / WEBHOOK_SECRET_FILE).read_text().strip(),
            "QUORUMVAULT_EVENTS_TOKEN": (root / EVENTS_TOKEN_FILE).read_text().strip(),
        }

    def say_where(self, root: Path) -> None:
        """Print what the webhook's receiver needs."""
        if self.webhook is not None:
            echo()
            echo("The vault sends its events to your webhook. Your server needs these files:")
            echo(f"   the webhook's secret      {root / WEBHOOK_SECRET_FILE}")
            echo(f"   the token to read events  {root / EVENTS_TOKEN_FILE}")

    def _amended(self, config: Path, root: Path) -> str:
        text = _MARKED_LINES.sub("", config.read_text("utf-8"))
        if not self.sign_in_limits and self.webhook is None:
            return text
        settings: Any = tomlkit.parse(text)
        tenant = next((x for x in settings.get("tenants", ()) if x.get("iss") == "demo"), None)
        if tenant is None:
            raise InputError(
                f'{config} has no tenant with iss = "demo": put it back, or leave out'
                " --sign-in-limits and --webhook"
            )
        if self.sign_in_limits:
            for key, value in SIGN_IN_LIMITS.items():
                tenant.setdefault(key, tomlkit.item(value).comment(_MARK))
        if self.webhook is None:
            return tomlkit.dumps(settings)
        name = str(tenant.get("name", "demo"))
        if any(each.get("tenant") == name for each in settings.get("subscriptions", ())):
            raise InputError(
                f"{config} has its own subscription for the tenant {name!r}: remove it, or leave"
                " out --webhook"
            )
        subscription = {
            "tenant": name,
            "url": self.webhook,
            "token_file": str(root / EVENTS_TOKEN_FILE),
            "secret_file": str(root / WEBHOOK_SECRET_FILE),
        }
        lines = ["[[subscriptions]]", *tomlkit.dumps(subscription).splitlines()]
        return f"{tomlkit.dumps(settings).rstrip()}\n" + "".join(f"{x} {_MARK}\n" for x in lines)


def _create_secrets(root: Path) -> None:
    """Create the events token and the webhook's secret, unless they exist.

    A demo that continues with an earlier vault keeps them, because the user's server already has
    them.
    """
    for name, secret in (
        (EVENTS_TOKEN_FILE, secrets.token_hex(32)),
        (WEBHOOK_SECRET_FILE, SECRET_PREFIX + base64.b64encode(secrets.token_bytes(32)).decode()),
    ):
        if not (root / name).exists():
            replace_file(root / name, f"{secret}\n".encode(), 0o600)
