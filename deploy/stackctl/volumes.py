"""What the commands need to know of the vault's volumes, read with one `tar` in a container."""

from __future__ import annotations

import io
import json
import re
import subprocess
import tarfile
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from stackctl import SEATS, StackError
from stackctl.settings import PERMANENT

if TYPE_CHECKING:
    from collections.abc import Collection

    from stackctl.folder import Files

CEREMONY: Final = "/var/lib/quorumvault-ceremony"
MOUNTS: Final = {"ceremony": CEREMONY} | {
    f"{kind}-{seat}": f"/seats/{kind}-{seat}" for kind in ("node", "config") for seat in SEATS
}
_PATHS: Final = (
    *(f"{CEREMONY}/{each}" for each in ("complete", "cluster/cluster.json", "clients")),
    *(f"/seats/config-{seat}" for seat in SEATS),
    *(f"/seats/node-{seat}/etc/{name}" for seat in SEATS for name in ("id", "cluster.json")),
)


class Cluster(NamedTuple):
    """The values of `cluster.json` that the commands need. `ids` maps each seat to its node."""

    cluster_id: str
    permanent: dict[str, str]
    """The values of `settings.PERMANENT`."""
    level: int
    ids: dict[int, int]


@dataclass(frozen=True)
class Content:
    """Files of the volumes, by their paths in the container `operator`."""

    files: Files = field(default_factory=dict)

    def below(self, folder: str) -> Files:
        """The files of a folder, by relative path."""
        return {
            name.removeprefix(f"{folder}/"): content
            for name, content in self.files.items()
            if name.startswith(f"{folder}/")
        }

    @property
    def cluster(self) -> Cluster | None:
        """The values of `cluster.json`; None if no vault was created, or if the file is lost."""
        ceremony = self.below(CEREMONY)
        if not {"complete", "cluster/cluster.json"} <= ceremony.keys():
            return None
        found = json.loads(ceremony["cluster/cluster.json"])
        found["cluster_name"] = found["name"]
        found["net"] = found["nodes"][0]["peer"].rsplit(".", 2)[0]
        if found["grace_s"] == 120:
            found["grace_s"] = 86_400  # as nodes read it
        found.setdefault("undo_s", 604_800)
        return Cluster(
            cluster_id=found["cluster_id"],
            permanent={key: str(found[key]) for key in PERMANENT},
            level=found.get("level", 1),
            ids={each["seat"]: each["id"] for each in found["nodes"]},
        )

    @property
    def client_files(self) -> Files:
        """The connection files, and the certificates and keys that they name."""
        return self.below(f"{CEREMONY}/clients")

    @property
    def has_signing_keys(self) -> bool:
        """Whether the clients' connection file has the seats' signing keys."""
        return bool(json.loads(self.client_files.get("connection.json", b"{}")).get("signing_keys"))

    @property
    def unmigrated(self) -> list[int]:
        """The seats from an earlier release, whose node ids and PINs are not in volumes yet."""
        return [n for n in SEATS if self.below(f"/seats/node-{n}/etc").keys() == {"cluster.json"}]

    def is_refused(self, seat: int) -> bool:
        """Whether prepare.sh has found that the node must not start."""
        return f"/seats/config-{seat}/refused" in self.files


def read(project: str, volumes: Collection[str], image: str) -> Content:
    """Read the vault's files from its volumes.

    Only existing volumes are mounted, because Docker would create the missing ones.
    """
    argv = [
        "docker", "run", "--rm", "--network=none", "--log-driver=none", "--entrypoint=tar",
        *(f"--volume={project}_{name}:{at}:ro" for name, at in MOUNTS.items() if name in volumes),
        image, "--create", "--absolute-names", "--ignore-failed-read", *_PATHS,
    ]  # fmt: skip
    done = subprocess.run(argv, check=False, capture_output=True)
    if done.returncode != 0:
        raise StackError(
            f"{done.stderr.decode(errors='replace')}the volumes of '{project}' cannot be read: "
            "correct what the lines above name"
        )
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        return Content({n.name: file.read() for n in archive if (file := archive.extractfile(n))})


def shared_config(files: Files) -> Files:
    """Return a configuration without the parts that differ from node to node.

    `configure` in shared.sh adds these parts to each node's copy.
    """
    return {
        name: re.sub(
            rb"\A\xef\xbb\xbf|(?m:^(node_id *=|.*# added by the stack).*\n?)", b"", content
        )
        if name == "node.toml"
        else content
        for name, content in files.items()
        if name != "refused" and "/." not in f"/{name}"
    }


def as_archive(files: Files) -> bytes:
    """The files as a tar archive."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), 0o600
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
