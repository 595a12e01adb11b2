"""Five sites and the services, run by the commands of docs/operate/kubernetes.md.

Each has a namespace of one cluster, at the Pod Security level `restricted`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml

from quorumvault_admin.site import site_file
from tests.support import ROOT
from tests.support.deploy import builds, coordinator
from tests.support.deploy.compose_stack import SEATS
from tests.support.deploy.kubernetes import IMAGE, Cluster, eventually
from tests.support.docs.pages import blocks
from tests.support.releases import LATEST

PAGE = blocks("docs/operate/kubernetes.md")
UNPACK, SITE_VALUES, FUNCTIONS = PAGE["Prepare"]
SERVICES = 6
"""The number of the namespace with the probe and the backup service."""
HOSTS = {f"vault{seat}.test": f"10.210.0.{seat}" for seat in SEATS}
FOR_A_TEST = {
    "resources": {"requests": {"cpu": "100m"}},
    "persistence": {"size": "1Gi"},
    "hsm": {"softhsm": True},
}


def at_once(task: Callable[[int], object], seats: Iterable[int] = SEATS) -> None:
    with ThreadPoolExecutor(len(SEATS)) as pool:
        list(pool.map(task, seats))


class Sites:
    """The coordinator's folder, and a folder and a namespace for each site."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.ids = {seat: seat for seat in SEATS}
        self.use_this_tree()

    def use_this_tree(self) -> None:
        """Take the image, the chart and the command `quorumvault` from this tree."""
        self.image, self._clone, self._commands = IMAGE, ROOT, ROOT / ".venv/bin"

    def use_last_release(self) -> None:
        self.image, self._clone = builds.released_image(), builds.released_checkout(LATEST)
        self._commands = builds.released_commands()

    def folder(self, number: int) -> Path:
        """Return an operator's folder. The services are run from the coordinator's folder."""
        return self.cluster.root / ("coordinator" if number == SERVICES else f"operator-{number}")

    def at(self, number: int, script: str, typed: str = "", *, succeeds: bool | None = True) -> str:
        """Run an operator's commands without a terminal, and return their output."""
        settings = f"""cd {self.folder(number)}
            export KUBECONFIG=$PWD/kubeconfig QUORUMVAULT_CONNECTION=vault/operator/connection.json
            export PATH={self._commands}:$PATH
            CLONE={self._clone} N={number} ID={self.ids.get(number)}
            POD=vault-node-$ID-0
            """
        script = settings + FUNCTIONS + script.replace("exec -it", "exec -i")
        return self.cluster.run(script, typed, succeeds=succeeds)

    def coordinator(self, script: str, *, succeeds: bool | None = True) -> str:
        return self.at(SERVICES, script, succeeds=succeeds)

    def local(self, seat: int, command: str, *, succeeds: bool | None = True) -> str:
        return self.at(seat, f"kubectl exec $POD -- quorumvault-local {command}", succeeds=succeeds)

    def create(self) -> None:
        """Create the vault, and give each site its namespace, files and values."""
        for number in (*SEATS, SERVICES):
            self.cluster.run(f"install -D kubeconfig {self.folder(number)}/kubeconfig")
            self.at(
                number,
                """kubectl create namespace site-$N
                kubectl label namespace site-$N pod-security.kubernetes.io/enforce=restricted
                kubectl config set-context --current --namespace site-$N""",
            )
        nodes = " ".join(f"--node dc-{seat}@vault{seat}.test" for seat in SEATS)
        self.coordinator(
            f"""quorumvault cluster create vault --name prod --shares-dir words {nodes} \
                --sites --tenant my-app
            mv offline vault"""
        )
        for seat in SEATS:
            self.at(seat, "for name in pin so-pin; do openssl rand -hex 12 > $name; done")
            self.set_values(
                seat, **yaml.safe_load(SITE_VALUES) | FOR_A_TEST | {"image": self.image}
            )
            self.hand_out(seat)
        self.hand_out(SERVICES)

    def hand_out(self, number: int) -> None:
        """Unpack the newest site file."""
        stem = site_file.file_stem("prod", number % SERVICES)
        path = max(self.folder(SERVICES).glob(f"sites/{stem}-v*"))
        unpack = UNPACK.strip().replace("prod-seat1-v1.site", str(path))
        self.at(number, f"{unpack} --fingerprint {site_file.read(path).fingerprint}")
        if number != SERVICES:
            self.set_values(number, nodeId=self.ids[number])

    def set_values(self, seat: int, **values: Any) -> None:
        path = self.folder(seat) / "site.yaml"
        before = yaml.safe_load(path.read_text()) if path.exists() else {}
        path.write_text(yaml.safe_dump(before | values))

    def words(self, seat: int) -> str:
        return coordinator.words(self.folder(SERVICES), seat)

    def claim(self, seat: int, kind: str) -> tuple[str, str]:
        return f"site-{seat}", f"{kind}-vault-node-{self.ids[seat]}-0"

    def volume(self, seat: int, kind: str) -> Path:
        found = self.cluster.get("-n {} pvc {}".format(*self.claim(seat, kind)))
        return self.cluster.volumes / found["spec"]["volumeName"]

    def serve_requests(self, seat: int) -> None:
        """Provide what a new Helm release requests, as a cloud provider would."""
        for kind in ("data", "token"):
            self.cluster.provide_volume(*self.claim(seat, kind))
        self.cluster.balance_load(f"site-{seat}", "vault", HOSTS[f"vault{seat}.test"])

    def pod(self, seat: int) -> Any:
        return self.cluster.get(f"-n site-{seat} pod vault-node-{self.ids[seat]}-0")

    def wait_for_pod(self, seat: int) -> Any:
        """Wait until the pod of the newest values runs, and return its container's status."""

        def started() -> Any:
            workload = self.cluster.get(f"-n site-{seat} statefulset vault-node-{self.ids[seat]}")
            pod, status = self.pod(seat), workload["status"]
            is_newest = (
                pod
                and "deletionTimestamp" not in pod["metadata"]
                and status.get("observedGeneration") == workload["metadata"]["generation"]
                and status["updateRevision"]
                == pod["metadata"]["labels"]["controller-revision-hash"]
            )
            is_running = is_newest and pod["status"]["phase"] == "Running"
            return is_running and pod["status"]["containerStatuses"][0]

        return eventually(started, f"the pod of seat {seat} runs")

    def wait_for_log(self, seat: int, text: str) -> None:
        self.wait_for_pod(seat)
        eventually(lambda: text in self.at(seat, "kubectl logs $POD", succeeds=None), text)

    def wait_until_healthy(self) -> None:
        for seat in SEATS:
            self.wait_for_pod(seat)
            self.at(seat, "kubectl wait --for=condition=Ready pod/$POD --timeout=5m")
        eventually(
            lambda: (
                "2 more nodes may fail"
                in self.coordinator("quorumvault cluster status", succeeds=None)
            ),
            "two nodes may fail",
        )

    def record(self, verb: str) -> str:
        """Register or recover on a new device, and return the key."""
        folder = self.folder(SERVICES)
        command = coordinator.record_command(folder, verb)
        self.coordinator(f"rm -rf state\n{command} --state state > key")
        return (folder / "key").read_text()
