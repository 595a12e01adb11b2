"""Prometheus of the containers scrapes every node on the way that the compose files give it."""

from __future__ import annotations

import pytest
import yaml

from tests.support import ROOT

DEPLOY = ROOT / "deploy"
COMPOSE = yaml.safe_load((DEPLOY / "docker-compose.yml").read_text())
PROMETHEUS = yaml.safe_load((DEPLOY / "prometheus" / "prometheus.yml").read_text())


def test_every_node_is_scraped_by_the_name_of_its_seat_in_its_data_center():
    (job,) = (each for each in PROMETHEUS["scrape_configs"] if each["job_name"] == "quorumvault")
    assert len(job["static_configs"]) == 5
    for seat, group in enumerate(job["static_configs"], 1):
        assert group["targets"] == [f"node-{seat}:9090"]
        service = COMPOSE["services"][f"node-{seat}"]
        assert service["hostname"] == group["labels"]["dc"]
        assert service["hostname"] in service["networks"]


def test_prometheus_is_in_every_data_center_network_and_not_on_the_mesh():
    networks = set(COMPOSE["services"]["prometheus"]["networks"])
    assert networks == {COMPOSE["services"][f"node-{n}"]["hostname"] for n in "12345"} | {
        "monitoring"
    }
    assert networks - {"monitoring"} <= COMPOSE["networks"].keys()


def test_prometheus_sends_to_the_alertmanager_of_the_compose_file():
    (place,) = PROMETHEUS["alerting"]["alertmanagers"]
    assert place["static_configs"] == [{"targets": ["alertmanager:9093"]}]
    assert "monitoring" in COMPOSE["services"]["alertmanager"]["networks"]


@pytest.mark.parametrize("name", ["prometheus", "alertmanager", "grafana", "probe"])
def test_monitoring_containers_have_no_privileges_and_only_loopback_ports(name):
    service = COMPOSE["services"][name]
    assert service["read_only"] is True
    assert service["cap_drop"] == ["ALL"]
    assert "no-new-privileges" in service["security_opt"]
    assert all(port.startswith("127.0.0.1:") for port in service.get("ports", ()))
    mounts = [mount for mount in service["volumes"] if mount.startswith((".", "$", "probe:"))]
    assert mounts
    assert all(mount.endswith(":ro") for mount in mounts)
    assert not any(mount.startswith("pin-") for mount in service["volumes"]), (
        "PINs are no business of a watcher"
    )


@pytest.mark.parametrize("name", ["create", "prometheus"])
def test_compose_builds_without_the_hosts_network(name):
    """A daemon with userns-remap refuses that network."""
    assert "network" not in COMPOSE["services"][name]["build"]
