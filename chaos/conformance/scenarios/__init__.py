"""All scenarios, in the order in which a new client is likely to pass them."""

from typing import Final

from chaos.conformance.scenarios import (
    dishonest,
    final_deletion,
    first_key,
    honest,
    one_proof,
    order,
    passwords,
    restored,
    saved_attempts,
    second_opinions,
    signed_shares,
    succession,
    tokens,
    unreliable,
)

SCENARIOS: Final = (
    *honest.SCENARIOS,
    *passwords.SCENARIOS,
    *unreliable.SCENARIOS,
    *saved_attempts.SCENARIOS,
    *tokens.SCENARIOS,
    *dishonest.SCENARIOS,
    *one_proof.SCENARIOS,
    *second_opinions.SCENARIOS,
    *final_deletion.SCENARIOS,
    *signed_shares.SCENARIOS,
    *order.SCENARIOS,
    *first_key.SCENARIOS,
    *restored.SCENARIOS,
    *succession.SCENARIOS,
)
