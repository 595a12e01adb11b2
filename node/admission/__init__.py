"""Decides which calls a worker begins when more arrive than it can finish (I14).

`queue` makes the surplus wait before anything is charged. `limit` tells it how many calls may run,
and `node.api.priority` which requests belong to a call that has begun. `handshakes` keeps TLS from
taking the CPU time of those calls. `intake` has the refusals that do not depend on the load.
What clients and peers see of this is in state-machine.md, Admission.
"""
