"""Households with several storages, which one record in the vault serves."""
