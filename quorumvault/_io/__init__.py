"""Performs the effects that the client's core asks for (clients/core/README.md).

`account.py` starts a call, and `runner.py` drives it. The other files supply what the core asks
for: HTTPS requests, the application's token, and the saved state. `background.py` runs a blocking
call, and `threads.py` has the threads for work that would block an event loop.
"""
