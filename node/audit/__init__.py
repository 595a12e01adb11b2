"""The audit trail: administrative acts and account events in a signed hash chain."""
