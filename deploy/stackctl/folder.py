"""The stack's files on the host: the settings of `make`, and a copy of the clients' files.

They are outside the Git clone, where neither `git clean` nor a new clone reaches them.
`deploy/run` is a link to them.
"""

from __future__ import annotations

import json
import os
import shutil
import tempfile
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from stackctl import StackError, say
from stackctl.settings import RUN, Settings, merge

if TYPE_CHECKING:
    from collections.abc import Mapping

    from stackctl.docker import Container

STATE_FILE: Final = "stack.json"
TENANT_KEY: Final = "tenant/private.pem"
Files = dict[str, bytes]
"""The content of a folder, by relative path."""


@dataclass
class State:
    """The state of the stack that is saved between commands.

    Attributes:
        clone: the `deploy` folder that manages the stack.
        images: the image that `make roll IMAGE=` has chosen for each service.
        replacing: the seat of an unfinished `make replace`, or 0.
        replaced_id: the id of that seat's old node.

    """

    settings: Settings
    clone: str = ""
    images: dict[str, str] = field(default_factory=dict)
    replacing: int = 0
    replaced_id: int = 0

    def save(self, folder: Path) -> None:
        """Write the state file.

        Settings with their default values are left out, so that an older release can still read the
        file after a newer one has added a setting.
        """
        changed = dict(sorted(vars(self.settings).items() - vars(Settings()).items()))
        state = asdict(self) | {"settings": changed}
        write(folder / STATE_FILE, json.dumps(state, indent=2).encode())


def load_state(folder: Path, containers: Mapping[str, Container]) -> State:
    """Load the state file. If there is none, infer the state from containers and files."""
    path = folder / STATE_FILE
    if not path.exists():
        clones = (each.clone for each in containers.values())
        return State(_infer_settings(folder, containers), next(clones, ""))
    try:
        saved = json.loads(path.read_bytes())
        saved.pop("definitions", None)  # of release 0.2.0
        return State(**saved | {"settings": Settings(**saved["settings"])})
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise StackError(
            f"{path} is damaged, or from a newer release ({error}): use that release, or move the "
            "file away and give your settings to 'make up' again"
        ) from error


def _infer_settings(folder: Path, containers: Mapping[str, Container]) -> Settings:
    """Work out the settings of a stack that has no state file.

    They come from the containers that plain Compose has created, and from the files in which
    release 0.1.0 kept one setting each.
    """
    found = {
        name.upper().replace("-", "_"): (folder / name).read_text()
        for name in ("wan", "overrides", "backup-url", "backup-keep")
        if (folder / name).exists()
    }
    ours = ("/docker-compose.wan.yml", "/docker-compose.monitoring.yml")
    found["QUORUMVAULT_OVERRIDES"] = ":".join(
        each for each in found.get("OVERRIDES", "").split(":") if each and not each.endswith(ours)
    )
    if create := containers.get("create"):
        found |= {
            "QUORUMVAULT_PORTS": create.environment["HOST_PORTS"],
            "QUORUMVAULT_IMAGE": create.image,
        }
    if create or any(name.startswith("node-") for name in containers):
        found |= {
            "MONITORING": "yes" if "prometheus" in containers else "no",
            "GRAFANA": "yes" if "grafana" in containers else "no",
        }
    return merge(Settings(), found)


def default_folder(project: str, environment: Mapping[str, str]) -> Path:
    """Return the stack's default folder, below the user's XDG state directory."""
    base = Path(environment.get("XDG_STATE_HOME", ""))
    return (base if base.is_absolute() else Path.home() / ".local/state") / "quorumvault" / project


def is_ours(folder: Path) -> bool:
    """Whether `make up` of this or an earlier release has made the folder."""
    return (folder / "alerting").is_dir() or (folder / "secrets").is_dir()


def locate(link: Path, default: Path, used: str, environment: Mapping[str, str]) -> Path:
    """Return the stack's folder on the host.

    `used` is the folder that the stack's existing containers name, or empty if there are none.
    """
    known = [Path(each) for each in (used, link) if each and is_ours(Path(each))]
    if given := RUN.read(environment):
        if used and known and not is_ours(Path(given)):
            raise StackError(
                f"{RUN.name} is {given!r}, but the vault's files are in {known[0].resolve()}: "
                "leave the variable out. Nothing was changed."
            )
        if Path(given) != link:
            return Path(given).resolve()
    return (known[0] if known else default).resolve()


def move_out(source: Path, target: Path) -> None:
    """Move the stack's folder out of a Git clone.

    A symbolic link stays behind for the containers that still name the old path.
    """
    files = read_tree(source)
    for name, content in read_tree(target / "secrets").items():
        if files.get(f"secrets/{name}", content) != content:
            raise StackError(f"{source} and {target} have different PINs: move the stale one away")
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, content in files.items():
        write(target / name, content, (source / name).stat().st_mode)
    old = source.with_name(f"{source.name}-.moved")
    shutil.rmtree(old, ignore_errors=True)
    source.rename(old)
    source.symlink_to(target)
    shutil.rmtree(old, ignore_errors=True)  # Docker may have made folders that belong to root
    say(f"  moved {source} to {target}, where 'git clean' does not reach it")


def put_client_files(folder: Path, files: Files) -> None:
    """Write those of the clients' files that have changed.

    If the folder has the files of another vault, they are first moved to a subfolder.
    """
    key, names = folder / TENANT_KEY, files.keys() - {"mesh.json"}
    if key.exists() and key.read_bytes() != files[TENANT_KEY]:
        former = Path(tempfile.mkdtemp(prefix="former-vault-", dir=folder))
        for name in sorted(names, key=lambda each: each == TENANT_KEY):
            if (folder / name).exists():
                (former / name).parent.mkdir(exist_ok=True)
                (folder / name).rename(former / name)
        say(f"  moved the keys of another vault to {former}")
    for name in names:
        path, content = folder / name, files[name]
        if name == "connection.json":  # with absolute paths, a copy of it works anywhere
            content = content.replace(b'"./', json.dumps(f"{folder}/")[:-1].encode())
        if not path.exists() or path.read_bytes() != content:
            write(path, content, 0o644 if name == "ca.pem" else 0o600)


def write(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Replace a file atomically and durably. Several threads may do so at once."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.{os.urandom(6).hex()}")
    with new.open("wb") as file:
        new.chmod(mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    new.replace(path)
    parent = os.open(path.parent, os.O_RDONLY)
    os.fsync(parent)
    os.close(parent)


def read_tree(folder: Path) -> Files:
    """All files below a folder, without hidden ones such as an editor's."""
    paths = (each for each in folder.rglob("[!.]*") if each.is_file())
    return {str(each.relative_to(folder)): each.read_bytes() for each in paths}


def write_tree(folder: Path, files: Files) -> None:
    """Make a folder contain exactly these files.

    The folder itself is not replaced, because a container may have it mounted.
    """
    old = read_tree(folder)
    for name, content in files.items() - old.items():
        write(folder / name, content, 0o644)
    for name in old.keys() - files.keys():
        (folder / name).unlink()
