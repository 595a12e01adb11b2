"""Decides which calls a worker begins when more arrive than it can finish (I14).

`queue` makes the surplus calls wait before anything is charged. `limit` estimates how many calls
may run, and `node.api.priority` recognizes the requests that belong to a call that has begun.
`handshakes` keeps TLS from taking the CPU time of running calls. `intake` has the refusals that do
not depend on the load. What clients and peers see of this is in state-machine.md, Admission.
"""
