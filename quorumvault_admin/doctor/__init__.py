"""Checks of one node on its machine, and of a running cluster.

Collecting facts is kept apart from judging them, so that the judgement can be tested without a
machine. For one node, start at `examine`. For a cluster, `gather_online` asks the nodes and
`judge_online` turns their answers into findings.
"""
