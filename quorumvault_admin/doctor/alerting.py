"""Asks Alertmanager whether an alert would reach anybody, which no alert can report."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec
from msgspec import Struct

from node.monitoring.untrusted import Unintelligible, cut
from node.monitoring.verdict import Silent
from quorumvault_admin import https
from quorumvault_admin.doctor.judge import ok, warn
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from quorumvault_admin.doctor.facts import Finding

T = TypeVar("T")
CHECK: Final = "notifications"
TIMEOUT_S: Final = 10.0
OUTAGE: Final = {"alertname": "NoLeader", "severity": "page"}
"""The labels of the alert that pages somebody during an outage. A silence that covers only the
maintenance of one node does not match these labels."""


class _TurnedAwayError(Exception):
    """The server wants a login, or redirects, as a proxy with a login page does."""


class _Config(Struct):
    original: str
    """Alertmanager's configuration as YAML. Alertmanager generates this text, so it has no comments
    and no empty lists."""


class _Status(Struct):
    config: _Config


class _Matcher(Struct, rename="camel"):
    name: str
    value: str
    is_regex: bool
    is_equal: bool = True

    def matches_an_outage(self) -> bool:
        """Whether this matcher of a silence would match the alert for an outage.

        Any matcher for the label `vault` counts as a match, because the operator chooses that
        label's value.
        """
        pattern = self.value if self.is_regex else re.escape(self.value)
        try:
            is_match = bool(re.fullmatch(pattern, OUTAGE.get(self.name, "")))
        except re.error:  # Go knows a few further forms.
            return True
        return self.name == "vault" or is_match == self.is_equal


class _State(Struct):
    state: str


class _Silence(Struct):
    id: str
    status: _State
    matchers: list[_Matcher]


def examine(url: str | None) -> list[Finding]:
    """Check the receivers and the silences of the Alertmanager at `url`."""
    if url is None:
        return [warn(CHECK, "not checked", "add --alertmanager URL")]
    try:
        config = _get(url, "status", _Status).config.original
        silences = _get(url, "silences", list[_Silence])
    except _TurnedAwayError as error:
        step = "give --alertmanager an address that needs no login and does not redirect"
        return [warn(CHECK, f"not checked, because the address answers with status {error}", step)]
    except (Unintelligible, msgspec.DecodeError, UnicodeError) as error:
        found = f"Alertmanager gives no usable answer: {cut(str(error))}"
        return [warn(CHECK, found, "start it, or give its address with --alertmanager")]
    findings = []
    receivers = re.findall(r"(?m)^- name: (.*)\n((?:  .*\n)*)", config.partition("\nreceivers:")[2])
    empty = [name for name, settings in receivers if "_configs:" not in settings]
    # Other configurations often have one empty receiver, for the alerts that nobody wants.
    if len(empty) == len(receivers) or {"page", "ticket"}.intersection(empty):
        found = f"these receivers notify nobody: {cut(', '.join(empty))}"
        findings.append(warn(CHECK, found, "fill them in (docs/operate/monitor.md)"))
    for each in silences:
        if each.status.state == "active" and all(x.matches_an_outage() for x in each.matchers):
            step = "end it, unless it is for another vault (docs/runbooks/Watchdog.md)"
            findings.append(warn(f"silence {cut(each.id)}", "it hides even an outage", step))
    return findings or [ok(CHECK, "Alertmanager has receivers, and no silence hides an outage")]


def _get(url: str, name: str, kind: type[T]) -> T:
    address = f"{url.rstrip('/')}/api/v2/{name}"
    answer = https.request(trusting(None), address, "GET", None, TIMEOUT_S)
    if isinstance(answer, Silent):
        raise Unintelligible(answer.reason)
    if answer.status in {401, 403} or 300 <= answer.status < 400:
        raise _TurnedAwayError(answer.status)
    if answer.status != 200:
        raise Unintelligible(f"it answers with status {answer.status}")
    return msgspec.json.decode(answer.body, type=kind)
