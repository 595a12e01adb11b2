"""The class with which each module declares its scenarios."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.conformance.trial import Scenario, Trial

if TYPE_CHECKING:
    from collections.abc import Callable


class Group(list[Scenario]):
    """The scenarios of one module, with defaults for their `heading` and `feature`."""

    def __init__(self, heading: str = "", feature: str | None = None) -> None:
        self._heading, self._feature = heading, feature

    def add(
        self,
        name: str,
        situation: str,
        rule: str,
        heading: str = "",
        *,
        needs_tls: bool = False,
        feature: str | None = None,
    ) -> Callable[[Callable[[Trial], None]], None]:
        """Return a decorator that adds its function to the group as a scenario.

        `heading` is the anchor of the rule in the manual. If it names no page, it is in
        protocol/client.md.
        """
        heading, feature = heading or self._heading, feature or self._feature
        see = heading if "#" in heading else f"protocol/client.md#{heading}"
        return lambda play: self.append(
            Scenario(name, situation, rule, see, play, needs_tls, feature)
        )
