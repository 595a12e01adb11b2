"""Helpers that run five real nodes, and the data of released versions."""
