# `make up WITNESS=yes`: each node logs the shares that it gives, for chaos tests. The file is outside
# the data directory, so a node's successor continues it.
services:
  node-1: &witness {environment: {QUORUMVAULT_WITNESS_FILE: /var/lib/quorumvault/witness.jsonl}}
  node-2: *witness
  node-3: *witness
  node-4: *witness
  node-5: *witness
