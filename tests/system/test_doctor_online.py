"""`quorumvault doctor --online` on a healthy cluster and with several faults."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import os
import socket
import subprocess
from typing import TYPE_CHECKING

import pytest

from cluster.transport.certificates import Authority, node_uri
from tests.support import forked
from tests.support.cluster.reissue import reissue
from tests.support.system.admin_session import AdminSession
from tests.support.system.harness import Vault5
from tests.support.system.membership import until_linked
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.system

Findings = dict[str, dict[str, str]]


def doctor(*arguments: str) -> subprocess.CompletedProcess[str]:
    environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORUMVAULT_")}
    return forked.run(["doctor", *arguments], environment)


def examined(vault: Vault5) -> tuple[int, Findings]:
    said = doctor("--online", "--connection", str(vault.connection_file), "-o", "json")
    assert said.stderr == "Warning: notifications: not checked; add --alertmanager URL.\n"
    return said.returncode, {each["check"]: each for each in json.loads(said.stdout)["findings"]}


def bad(findings: Findings) -> dict[str, str]:
    found = {name: each["level"] for name, each in findings.items() if each["level"] != "ok"}
    assert all(findings[name]["next_step"] for name in found)
    return found


def test_a_healthy_cluster_has_no_findings(shared_vault: Vault5):
    seen: list[tuple[int, Findings]] = []

    def well() -> bool:
        """Leaders return to their preferred nodes within minutes, so that check may still warn."""
        seen.append(examined(shared_vault))
        return bad(seen[-1][1]).keys() <= {"leaders"}

    wait_until(well, "all is well", timeout_s=60)
    code, findings = seen[-1]
    assert code == (4 if bad(findings) else 0)
    assert findings["cluster"]["found"] == "healthy: 2 more nodes may fail"
    assert {"client listeners", "ops listeners", "clocks", "HSMs", "leaders"} <= findings.keys()
    assert findings["connection file"]["found"].endswith("has five signing keys")
    assert " with nodes 1, 2, 3, 4, 5" in findings["key exchange"]["found"]
    options = "--online", "--connection", str(shared_vault.connection_file)
    line = "[ok]   cluster: healthy: 2 more nodes may fail\n"
    wait_until(lambda: line in doctor(*options).stdout, "the table says so too", timeout_s=60)


def test_only_the_option_makes_alertmanager_count_for_the_findings(shared_vault: Vault5):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        content = json.loads(shared_vault.connection_file.read_text())
        content["admin"]["alertmanager_url"] = url
        path = shared_vault.connection_file.with_name("with-alertmanager.json")
        path.write_text(json.dumps(content))
        plain = doctor("--online", f"--connection={path}")
        asked = doctor("--online", f"--connection={path}", f"--alertmanager={url}")
    found = "notifications: Alertmanager gives no usable answer"
    assert (found in plain.stderr, "notifications" in plain.stdout) == (True, False)
    assert (f"[warn] {found}" in asked.stdout, asked.stderr) == (True, "")


@contextlib.contextmanager
def kept(*paths: Path) -> Iterator[None]:
    files = {path: path.read_bytes() for path in paths}
    try:
        yield
    finally:
        for path, data in files.items():
            path.write_bytes(data)


def test_each_fault_is_reported_with_a_next_step(killable_vault: Vault5):
    vault = killable_vault
    admin = AdminSession(vault)
    folder = vault.root / "cluster"
    pair = [folder / "nodes" / "3" / name for name in ("cert.pem", "key.pem")]
    config = vault.cluster.nodes[1].config
    authority = Authority(
        (folder / "ca.pem").read_bytes(), (folder / "offline" / "ca.key").read_bytes()
    )
    cluster_id = json.loads((folder / "cluster.json").read_text())["cluster_id"]
    soon = reissue(
        authority, node_uri(cluster_id, 3), ["127.0.0.1"], ends_in=dt.timedelta(days=9, hours=1)
    )

    def settled() -> tuple[int, Findings] | None:
        code, findings = examined(vault)
        ready = not any(f"readiness node {node}" in bad(findings) for node in (1, 3, 4))
        served = "1 more node may fail" in findings["cluster"]["found"]
        return (code, findings) if ready and served else None

    with kept(*pair, config):
        for path, data in zip(pair, (soon.cert_pem, soon.key_pem), strict=True):
            path.write_bytes(data)
        config.write_text("nonsense = 1\n" + config.read_text())
        try:
            assert admin.post(1, "reload")[0] == 422
            assert admin.post(2, "drain")[0] == 200
            assert admin.post(3, "reload")[0] == 200
            vault.kill(5)
            until_linked(vault)
            code, findings = wait_until(settled, "no election is under way", timeout_s=60)
        finally:
            config.write_text(config.read_text().removeprefix("nonsense = 1\n"))
            assert admin.post(1, "reload")[0] == 200
            assert admin.post(2, "undrain")[0] == 200
    assert admin.post(3, "reload")[0] == 200
    found = bad(findings)
    assert code == 2
    assert found.pop("leaders", "warn") == "warn"  # those of the dead node are with others
    assert found == {
        "cluster": "warn",
        "client listener node 5": "fail",
        "admin listener node 5": "fail",
        "ops listener node 5": "warn",
        "certificate dates node 3": "warn",
        "readiness node 2": "warn",
        "configuration node 1": "warn",
    }
    assert "9 days left" in findings["certificate dates node 3"]["found"]
    assert "unknown field `nonsense`" in findings["configuration node 1"]["found"]
    assert "undrain 2" in findings["readiness node 2"]["next_step"]


def test_a_missing_connection_file_is_reported_with_a_next_step(tmp_path: Path):
    for arguments, words in (
        ((), "give --config FILE for this machine's node, or --online --connection FILE"),
        (("--online",), "--online needs the vault's connection file"),
        (("--online", "--connection", str(tmp_path / "none")), "No such file"),
    ):
        said = doctor(*arguments)
        assert (said.returncode, said.stdout) == (2, "")
        assert words in said.stderr
