"""Restores a lost vault from its backups (docs/spec/restore.md).

A restore has three stages, and different people may run each of them:

1. The operator chooses the backups and writes a new `cluster.json` that names them
   (`vault.prepare_restore`).
2. In each data center, three custodians see which backups that file names, and enrol a new HSM
   token for it (`quorumvault hsm provision`).
3. Each node loads these backups with its new token (`node.restore_node`).

The time from the creation or a restore of a vault until its next restore is called a *life*, and
its number is the *epoch*. An *ending* is the lock or deletion of an account.
"""
