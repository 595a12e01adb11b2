"""The rules of a client (docs/protocol/client.md), as generators without I/O.

Each flow yields the effects of `effect.py`, and `quorumvault._io` performs them. Start with
`operations.py`, which has the flow of each call of `Vault`, and then read `recovery.py`. Most files
have the name of their counterpart in `clients/core/src` or `clients/core/src/flows`.
"""
