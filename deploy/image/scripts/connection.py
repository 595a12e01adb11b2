"""Turn the operator's connection file into those of the host, the service `cli` and the probe.

The creation knows the nodes' addresses on the mesh; a client on the host reaches each node on
published loopback ports instead, which stay open while the node's data center is cut off. Nodes
have no pid that means anything there; `restart` is the command that restarts one at once.
"""
# ruff: noqa: INP001 - a script of the image, in no package

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any

TENANT = {"iss": "demo", "kid": None, "alg": "EdDSA"}
OWN_CA = {"ca_file": "ca.pem"}


def on_mesh(connection: dict[str, Any]) -> dict[str, Any]:
    """The addresses on the mesh, with the files of the ceremony's folder `clients`."""
    connection["ca_file"] = "./ca.pem"
    connection["tenant"] = TENANT | {"private_key_file": "./tenant/private.pem"}
    connection["admin"] |= {"cert_file": "./operator/cert.pem", "key_file": "./operator/key.pem"}
    return connection


def on_loopback(connection: dict[str, Any], ports: str, project: str) -> dict[str, Any]:
    """Seat N: client 1N443, admin 1N444, ops 1N090, as docker-compose.yml publishes them.

    `ports` is the first digit of the ports, `project` what the containers' names begin with.
    """
    for entry in connection["endpoints"]:
        entry["url"] = f"https://127.0.0.1:{ports}{entry['seat']}443"
        entry["ops_url"] = f"http://127.0.0.1:{ports}{entry['seat']}090"
    seats = {entry["node"]: entry["seat"] for entry in connection["endpoints"]}
    for node in connection["nodes"]:
        node["restart"] = ["docker", "restart", "-t", "0", f"{project}-node-{seats[node['id']]}"]
    connection["admin"]["urls"] = [f"https://127.0.0.1:{ports}{n}444" for n in seats.values()]
    return connection


def for_host(connection: dict[str, Any]) -> dict[str, Any]:
    """The published addresses, including that of Alertmanager for `doctor`."""
    connection["admin"]["alertmanager_url"] = f"http://127.0.0.1:{os.environ['MONITOR_PORTS']}9093"
    return on_loopback(connection, os.environ["HOST_PORTS"], os.environ["PROJECT"])


def for_probe(connection: dict[str, Any]) -> dict[str, Any]:
    """The files of the probe's volume, and no admin access."""
    tenant = TENANT | {"private_key_file": "private.pem"}
    return connection | {"ca_file": "ca.pem", "tenant": tenant, "admin": None}


created, target = map(Path, sys.argv[1:])
for name, content in (
    ("clients/connection.json", for_host(on_mesh(json.loads(created.read_text())))),
    ("clients/mesh.json", on_mesh(json.loads(created.read_text()))),
    # For the folders of `make grant`, which have no tenant's key.
    ("colleague/connection.json", for_host(json.loads(created.read_text())) | OWN_CA),
    ("probe/connection.json", for_probe(json.loads(created.read_text()))),
    # These ports are inside the probe's container, so they do not follow those of the host.
    ("probe/published.json", for_probe(on_loopback(json.loads(created.read_text()), "1", ""))),
):
    (target / name).parent.mkdir(exist_ok=True)
    (target / name).write_text(json.dumps(content, indent=2) + "\n")
