"""Helpers for tests of deployments: the Compose stack, Prometheus and injected faults."""
