"""One node of a vault: its HTTP API, the evaluation of passwords, its health, start and stop."""
