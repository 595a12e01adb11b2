"""Performs the effects that the flows of `quorumvault._protocol` yield.

`account.py` starts a call, and `runner.py` drives its flow. The other files supply what the flow
asks for: HTTPS requests, the application's token, and the saved state. `background.py` runs a
blocking call, and `threads.py` has the threads for work that would block an event loop.
"""
