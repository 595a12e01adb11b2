"""Tools that test a vault: faults and their drivers, a simulator, clients and checkers."""
