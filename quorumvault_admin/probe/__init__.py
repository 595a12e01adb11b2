"""The probe, which uses the vault as a client does and measures every step."""

from typing import Final

from quorumvault_engines.identifiers import PROBE_ISSUER

ISSUER: Final = PROBE_ISSUER
"""The probe has a tenant of its own, so that its signing key cannot open any user's account."""
