"""Opens a node's data directory, HSM and stores before it serves. Begin with `start.py`."""
