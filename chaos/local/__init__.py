"""Runs a vault of five node processes on this machine, for the demo, the example app and the tests.

`cluster.py` makes the vault and starts its nodes. `chaos.process` injects faults into such a vault.
"""
