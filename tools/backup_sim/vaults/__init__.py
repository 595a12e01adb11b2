"""Households whose vault is silent, refuses tokens, or gets another key or account id."""
