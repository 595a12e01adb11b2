"""Installs and updates the machines of an inventory, over SSH.

`inventory` reads what the machines should have, `ssh` asks each machine what it has, `plan`
compares the two, and `rollout` changes one machine at a time. PINs and the custodians' words never
pass through this package.
"""
