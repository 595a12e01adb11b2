"""The benchmarks that run from a checkout. They build on `chaos.bench`, which users run.

docs/reference/performance.md has their results. They follow this method:

- Two builds make their single calls at the same moment. Under load, systems take turns, with 2 s to
  warm up. Ratios are taken within a round.
- The idle CPU use differs by about a tenth between starts of a vault, so compare several rounds.
- A run is invalid, and left out, if a call failed, or if other programs or the VM's host took more
  than 5 % of the cores. The host's work for the vault's own fsyncs does not count.
- etcd is Debian's package with default tuning. Each write is a compare-and-set of 128 bytes on the
  key of one account. Unlike a vault, etcd checks no token or signature.
- HashiCorp Vault has no audit device. `userpass` runs bcrypt on the server, and `approle` is its
  cheapest login that counts each use of a credential. In both, the server sees the secret.
- The capacity of a slowed vault is the best rate that 12, 48 or 128 devices sustain. Rates and
  waits cover the successful calls in the second half of a run, but lost guesses and bursts cover
  the whole run. A run is left out if the devices cannot keep up the intended rate.
- The limits for a large vault allow 50 µs for each proof, and 0.04 µs for each block of SHA-256. A
  record needs 32 blocks in a restart or a backup, 20 in `cluster restore`, 127 in `node restore`,
  and 42 in the first start after that. The two backups of a restore differ in 200 accounts.

`make search ARGS="--only instruction"` fails if a workload needs over 10 % more instructions than
its baseline. After an intended change, run `make bench-baselines`, and commit `instructions.json`.
"""
