"""All scenarios, in the order in which a new client is likely to pass them."""

from typing import Final

from chaos.conformance.scenarios import (
    dishonest,
    honest,
    order,
    passwords,
    restored,
    succession,
    tokens,
    unreliable,
)

SCENARIOS: Final = (
    *honest.SCENARIOS,
    *passwords.SCENARIOS,
    *unreliable.SCENARIOS,
    *tokens.SCENARIOS,
    *dishonest.SCENARIOS,
    *order.SCENARIOS,
    *restored.SCENARIOS,
    *succession.SCENARIOS,
)
