"""Injects real faults into a vault of node processes on this machine (`chaos.local`)."""
