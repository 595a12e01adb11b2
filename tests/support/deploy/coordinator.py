"""What the tests of every kind of site do in the folder where `cluster create` has run."""

from __future__ import annotations

import json
from pathlib import Path

PASSWORD = "a long password"


def words(folder: Path, seat: int) -> str:
    """What three custodians of a seat type."""
    lists = sorted(folder.glob(f"words/seat-{seat}-custodian-[123].words"))
    return "".join(each.read_text() for each in lists)


def allow_undo(folder: Path) -> None:
    """Give the app's key the right to undo deletions."""
    tables, issuer = folder / "vault/tenants/tenants.toml", 'iss = "my-app"\n'
    tables.write_text(tables.read_text().replace(issuer, f"{issuer}allow_undo = true\n"))


def record_command(folder: Path, verb: str) -> str:
    """Write the app's connection file, and return a `record` command of its one user."""
    app = json.loads((folder / "vault/operator/connection.json").read_text())
    tenant = {"iss": "my-app", "kid": None, "alg": "EdDSA", "private_key_file": "my-app.key"}
    app |= {"ca_file": "vault/ca.pem", "tenant": tenant, "admin": None}
    (folder / "app.json").write_text(json.dumps(app))
    options = "--connection app.json --account alice --password-file - --timeout 120"
    return f"echo {PASSWORD} | quorumvault record {verb} {options}"
