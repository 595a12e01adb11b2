"""A coordinator and its machines as plain folders, for tests that need no container."""

from __future__ import annotations

import os
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace
from typer.testing import CliRunner

from cluster.membership import cluster_file
from cluster.membership.restore_point import Restore
from quorumvault_admin.certs import key_pair
from quorumvault_admin.directory import load, save_directory
from quorumvault_admin.members import new_node
from quorumvault_admin.restore import next_life
from quorumvault_admin.site import compose, debian, hand_out, site_file
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_admin.site.compose_view import ComposeView
from quorumvault_admin.site.host import SOFTHSM
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app

VAULT, CA_KEY = Path("vault"), Path("offline/ca.key")
USER = (os.getuid(), os.getgid())


def command(*words) -> tuple[int, str]:
    done = CliRunner().invoke(app, list(map(str, words)))
    if isinstance(done.exception, Failure):
        return done.exception.exit_code, f"{done.output}{done.exception}"
    assert isinstance(done.exception, SystemExit | None), done.exception
    return done.exit_code, done.output


def create(folder: Path, *options: str) -> tuple[int, str]:
    nodes = [f"--node=dc{seat}@127.0.42.{seat}" for seat in range(1, 6)]
    fixed = ("--name=prod", "--sites", "--tenant=my-app")
    return command("cluster", "create", folder / VAULT, *fixed, *nodes, *options)


def file_of(seat: int, version: int = 1) -> Path:
    return Path(f"sites/{site_file.file_stem('prod', seat)}-v{version}.site")


def forged(path: Path, **fields) -> Path:
    """Copy a site file with changed fields and a valid checksum, but no valid signature."""
    file = replace(site_file.read(path), **fields)
    if file.signer and fields:
        file = file.signed_with(Ed25519PrivateKey.generate())
    Path("forged.site").write_bytes(site_file.encode(file))
    return Path("forged.site")


def files(folder: Path = Path()) -> dict[str, bytes]:
    return {str(each): each.read_bytes() for each in folder.rglob("*") if each.is_file()}


def compose_host(
    image: str = "quorumvault:1", config: str = "", running: str = ""
) -> compose.ComposeHost:
    Path("machine").mkdir(exist_ok=True)
    images = compose.Images(image, f"id of {image}")
    return compose.ComposeHost(Path("machine"), images, ComposeView(config, running))


def debian_host() -> debian.DebianHost:
    release = Path("machine", debian.RELEASE)
    if not release.is_symlink():
        release.parent.mkdir(parents=True)
        release.symlink_to("releases/1")
    return debian.DebianHost(Path("machine"))


def replace_node(node: int) -> None:
    """Change the directory as `member replace` does. The real command needs running nodes."""
    before = load(VAULT)
    entry = replace(before.node(node), id=cluster_file.next_id(before))
    after = cluster_file.replaced(before, node, entry)
    new_node.write_folder(VAULT, after, node, key_pair.authority(VAULT, CA_KEY))
    save_directory(VAULT, after, print)
    hand_out.write(VAULT)


def restore_vault(epoch: int = 7) -> None:
    """Change the directory as `cluster restore` does. The real command needs backups."""
    before = load(VAULT)
    pins = {"files": (), "backups": (), "ended": (), "ended_until": None}
    point = Restore(epoch=epoch, revision=before.revision, guesses=3, nonce="0" * 32, **pins)
    after = replace(before, restore=point)
    next_life.write_node_folders(VAULT, key_pair.authority(VAULT, CA_KEY), after)
    save_directory(VAULT, after, print)
    hand_out.write(VAULT)


class Machine:
    """A machine on which site files are applied. Its node is only a flag and a few files."""

    def __init__(self, host) -> None:
        self.host = host
        self.running: int | None = None
        """The id of the node that runs."""

    def apply(self, file: Path | None = None, *, stop_before: str = "", **options) -> list[str]:
        """Apply a site file, and return the names of the steps that were carried out."""
        if not self.host.node_layout().settings.exists():
            options.setdefault("hsm", SOFTHSM)
        run = Apply(self.host, Options(file=file, **options), print)
        plan, done = run.plan(), []
        for name, *arguments in plan.steps:
            if name == stop_before:
                break
            if hasattr(run, name):
                getattr(run, name)(*arguments)
                continue
            done.append(arguments[0] if arguments else name)
            if name == "stop_node":
                self.running = None
            elif name == "start_node":
                self.running, data = plan.identity.node, self.host.node_layout().home / "data"
                if not data.exists():
                    (data / "audit").mkdir(parents=True)
                    (data / "store").mkdir()
                    (data / "store/data.mdb").write_text(str(plan.identity))
        return done
