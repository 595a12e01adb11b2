"""Uses each dependency of an installed wheel: use_dependencies.py TASK [ARGUMENT ...].

It runs in the wheel's own environment, so it imports nothing of the tests.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from quorumvault import connection
from quorumvault.backup import Backup, rate
from quorumvault.testing import LocalVault

PASSWORD = "correct horse battery staple"


def sdk(readme_test, token_example):
    """Run two blocks of the manual, and sign with each kind of key."""
    names = {"__name__": "__main__"}
    with LocalVault() as vault:
        exec(readme_test, names)  # noqa: S102 - the manual's own code
        names["test_the_key_outlives_its_leader"](vault)
        Path("connection.json").write_bytes(vault.connection_file.read_bytes())
        exec(token_example, names)  # noqa: S102
        assert names["sign_token"]("alice", 0).count(".") == 2
        keys = {
            "EdDSA": ed25519.Ed25519PrivateKey.generate(),
            "ES256": ec.generate_private_key(ec.SECP256R1()),
            "RS256": rsa.generate_private_key(65537, 2048),
        }
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        for alg in connection.ALGORITHMS:
            Path("key").write_bytes(keys[alg].private_bytes(*form, serialization.NoEncryption()))
            signer = connection.TenantSigner("app", alg, "key")
            assert connection.load_as("connection.json", signer).token("alice").count(".") == 2


def backup(url, options):
    Path("chat").write_text("Dear Bob")
    assert rate("password") != rate(PASSWORD)
    with Backup(url, Path("profile"), storage_options=json.loads(options)) as device:
        device.enable_with_digits(device.make_digits())
        device.create(["chat"])
        device.restore(Path("restored"))
    assert Path("restored/chat").read_text() == "Dear Bob"


def command(words, typed=""):
    argv = [Path(sys.executable).with_name("quorumvault"), *words.split()]
    done = subprocess.run(argv, input=typed, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{words}\n{done.stdout}{done.stderr}"
    return done.stdout


def command_line():
    from rich.console import Console

    from node.console import manual
    from quorumvault_cli.backup.qr import qr_lines

    os.environ["COLUMNS"] = "200"
    assert "1<=x<=256" in command("demo --help")
    assert "quorumvault" in command("completion bash")
    assert "█" in "".join(qr_lines("1" * 64, Console(width=80)))
    assert b"<table>" in manual._render("start/tested.md")
    with LocalVault(shards=1, workers=1, wan="none") as vault:
        os.environ["QUORUMVAULT_CONNECTION"] = str(vault.connection_file)
        account = "--account bob --password-file - --output json"
        registered = json.loads(command(f"record register {account}", PASSWORD))
        recovered = json.loads(command(f"record recover {account}", PASSWORD))
        assert recovered["backup_key"] == registered["backup_key"]
        command("cluster status")
        command("probe")
        command("debug bundle")  # It fetches the nodes' metrics.
        command("cluster backup vault-backups")
        command("bench --clients 2 --seconds 1")


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
