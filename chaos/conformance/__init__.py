"""Tests a client in any language by playing the vault's part (docs/protocol/conformance.md).

`scenarios/` say what happens and what the client must do. Each gets a `trial.Trial`, which gives
tasks to the client (`contract`, `clients`) and judges its requests to `vault`, behind `listeners`.
"""
