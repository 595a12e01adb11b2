"""A client that passes the conformance test, unless it is told to make a mistake.

It shows that each scenario finds the mistake that it is about. It shares no flow with the core, and
keeps only the rules that a scenario checks, so it is no model for a real client. Every place at
which it can go wrong asks `errs` for the name of a mistake.
"""
