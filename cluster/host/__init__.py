"""The Raft host, which drives the Raft groups of all of a node's shards in turns.

`host.py` explains one turn, and calls the other modules for its steps. `runtime.py` runs the turns
with a real clock, disk and network. The simulator runs the same turns with its own.
"""
