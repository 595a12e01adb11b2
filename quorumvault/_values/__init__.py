"""The values that the SDK exchanges with the client's core (clients/core) and with the nodes.

Nothing here decides or does I/O. `core.py` turns the core's messages into results and errors.
Applications' pickles name `nodes.py`, `record.py` and `registration.py`, so these must stay
importable.
"""
