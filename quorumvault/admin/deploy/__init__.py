"""Installs and updates the machines of an inventory, over SSH."""
