"""Tests of one node: its APIs, configuration, monitoring and worker processes."""
