"""Site files, which carry each machine's settings and keys, and the command that applies them.

A *site* is one data center. The *coordinator* is the operator who keeps the cluster directory.
Besides the five nodes, there is the *services' machine*, which runs the backup service and the
probe.

`site_file` is the format. The coordinator writes such files with `hand_out`, and answers the
machines' `requests` for certificates with them.

On a machine, `layout` says where the files belong, `installed` reads them, and `changes` compares
them with a site file. `tenant_tables` edits the part of node.toml that all nodes share. `apply`
turns the result into steps, which a `host` carries out: `compose` or `debian`.
"""
