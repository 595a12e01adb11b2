"""Brings a machine to the state that its site file, its settings and its release describe.

`plan` changes nothing, and returns the steps that are left. Each step is derived from the machine's
files, so a new plan continues an interrupted one. The steps "write", "switch", "check_ports" and
"finish" are methods of this module, and the host carries out the others:

    stop_node, start_node, stop_services, start_services
    beside_node ARGUMENTS       quorumvault-local of the wanted release, while the node may run
    instead_of_node ARGUMENTS   the same program with the terminal, while the node is stopped
    in_node ARGUMENTS           quorumvault-local, in the environment of the running node
    check_service SERVICE FILE COMMAND   a check of FILE, in a new container of that service
    try_backup [force]          the backup service's own command, run once

`changes` decides what a site file does to the machine. The secrets are then removed from the file,
so it can be applied again, but cannot install a second machine.
"""

from __future__ import annotations

import hashlib
import shutil
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster.membership import cluster_file
from cluster.storage.layout import data_files
from node.config.reload_plan import is_reloadable
from quorumvault_admin import local_node, quorum
from quorumvault_admin.errors import DegradedError, InvalidInputError, NoQuorumError
from quorumvault_admin.site import (
    backup_copy,
    changes,
    installed,
    listeners,
    site_file,
    tenant_tables,
)
from quorumvault_admin.site.changes import refusal
from quorumvault_admin.site.host import NODE_HOME, SOFTHSM, TOKEN_LABEL
from quorumvault_admin.site.layout import content, put
from quorumvault_admin.site.site_file import SERVICES
from quorumvault_engines.inputs.files import read_toml
from quorumvault_engines.inputs.keys import parse_certificates
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.site.changes import Changes
    from quorumvault_admin.site.host import Host, Listener, RunningHost, Step
    from quorumvault_admin.site.installed import Identity, Record

POLL_S: Final = 1.0
ANSWER_S: Final = 10.0
"""How long to wait for a node that has locked its data directory to either answer or exit."""


@dataclass(frozen=True, kw_only=True)
class Options:
    """The options that the operator has given to `site apply`."""

    file: Path | None = None
    package: Path | None = None
    hsm: str = ""
    """The PKCS#11 library that the operator has chosen."""
    backups: str | None = None
    storage_options: Sequence[str] = ()
    start: bool = True
    force: bool = False
    consent: bool = False
    wait_s: float = 0


@dataclass
class Plan:
    """What will happen: `lines` for the operator, and `steps` for the host."""

    identity: Identity
    lines: list[str] = field(default_factory=list)
    steps: list[Step] = field(default_factory=list)
    fingerprint: str = ""
    """The fingerprint of the given site file or, if none was given, of the last one that the
    machine has applied."""
    needs_confirmation: bool = False
    needs_hsm: bool = False
    """Whether the operator must still choose the HSM. The choice goes to `Apply.choose_hsm`."""

    def add(self, line: str, *steps: Step) -> None:
        """Append steps to the plan, with the line that explains them to the operator."""
        self.lines.append(line)
        self.steps += steps


def compare(host: Host, path: Path, package: Path | None) -> Changes:
    """Read a site file, and compare it with the machine."""
    return changes.compare(host, site_file.read(path), path, package)


def plan_files(found: Changes) -> Plan:
    """Return a plan whose lines describe what a site file changes."""
    plan = Plan(found.identity, fingerprint=found.file.fingerprint)
    plan.needs_confirmation = found.needs_fingerprint
    if found.before and found.kind != "update":
        plan.add(f"give up {found.before.identity}, and move its files to {found.layout.old}")
    if (entry := found.file.entry) and found.kind != "update":
        plan.add(printable(f"make this machine the node of {entry.dc} ({entry.client})"))
    if names := dict.fromkeys(path.name for path in (*found.public, *found.secret)):
        plan.add(f"write {', '.join(names)}")
    if found.pair:
        end = parse_certificates(found.pair.cert_pem, "certificate")[0].not_valid_after_utc
        plan.add(f"install a certificate that is valid until {end:%Y-%m-%d}")
    if found.tables:
        plan.add("write the [[tenants]] of node.toml")
        plan.lines += tenant_tables.describe(found.tables)
    if not found.file.tables and (settings := content(found.layout.settings)):
        plan.lines += [
            f"warning: node.toml does not name {path.name}, so add a [[tenants]] for it"
            for path in found.public
            if found.file.entry and path.parent == found.layout.config
            if path.name.encode() not in settings
        ]
    plan.lines += [
        f"warning: {path} differs from the coordinator's key, and stays. To take that key, delete "
        "this one and repeat the command"
        for path in found.kept_keys
    ]
    return plan


def write_files(
    host: Host, found: Changes, path: Path, report: Callable[[str], None], hsm: str = ""
) -> None:
    """Write the changes, and remove the secrets from the site file, so that no copy remains."""
    changes.write(host, found, hsm)
    if (public := found.file.without_secrets()) != found.file:
        try:
            # A container may have only this file and not its folder, so it cannot be renamed.
            with path.open("r+b") as file:
                file.write(site_file.encode(public).ljust(path.stat().st_size))
        except OSError as error:
            report(f"warning: {path} still has private keys ({error.strerror}), so delete it")
        else:
            report(f"The private keys have moved out of {path}. Delete all other copies of it.")


def require_installed(host: Host) -> Record:
    """Return a description of the node or services on the machine; fail if there are none."""
    if (record := installed.read(host)) is None:
        raise refusal(
            f"nothing is installed in {host.folder}",
            f"{host.other_folder}first apply the machine's site file",
        )
    return record


class Apply:
    """One run of `quorumvault site apply`. With Compose, each method runs in its own process."""

    def __init__(self, host: RunningHost, options: Options, report: Callable[[str], None]) -> None:
        self._host = host
        self._options = options
        self._report = report
        self._node = host.node_layout()
        self.has_backup = True
        """Whether the services have made a backup. The caller sets this to False if the step
        "try_backup" fails and the remaining steps are still carried out."""

    def plan(self) -> Plan:
        """Check everything that can be checked beforehand, and return the steps."""
        host, options = self._host, self._options
        found = compare(host, options.file, options.package) if options.file else None
        if found:
            plan, record = plan_files(found), found.before
        else:
            record = require_installed(host)
            changes.require_seat(self._node, record.identity)
            changes.require_shared_tenants(self._node, record)
            plan = Plan(record.identity, fingerprint=record.fingerprint)
        seat = plan.identity.seat
        programs = host.program_files(seat)
        if names := dict.fromkeys(path.relative_to(host.folder).parts[0] for path in programs):
            plan.add(f"write {', '.join(names)}")
        plan.lines += host.remarks(seat)
        is_outdated = bool(programs or (found and found.needs_restart))
        is_outdated |= record is None or record.started != self._settings_digest()
        if options.start:
            self._require_ports(seat, record)
        if seat == SERVICES:
            plan.steps.append(_write_step(found))
            self._plan_services(plan, is_outdated=is_outdated)
        else:
            self._plan_node(plan, found, record, is_outdated=is_outdated)
        return plan

    def _plan_services(self, plan: Plan, *, is_outdated: bool) -> None:
        if self._options.start:
            plan.steps += [("switch",), ("check_ports",)] if is_outdated else []
            plan.add(
                "check the services' settings, and store a backup if one is due",
                *self._host.service_checks(),
                ("try_backup", "force") if self._options.force else ("try_backup",),
            )
            plan.steps += [("stop_services",)] if is_outdated else []
            line = "start the services anew" if is_outdated else "start any stopped service"
            plan.add(line, ("start_services",), ("finish",))

    def _plan_node(
        self, plan: Plan, found: Changes | None, record: Record | None, *, is_outdated: bool
    ) -> None:
        self._require_usual_paths()
        is_new = found is not None and found.kind != "update"
        is_running, survey = self.look(record) if record else (False, None)
        if is_new and record:
            self._require_given_up(survey)
            plan.steps.append(("stop_node",))
        plan.steps.append(_write_step(found))
        self._plan_hsm(plan, is_needed=bool(found and found.needs_hsm))
        if found and not (found.file.is_for_founder or self._node.settings.exists()):
            plan.add(
                "warning: the new node.toml has no [[subscriptions]], [[sinks]] or [clients]. If "
                "the vault uses them, add them before the node starts; --no-start lets you do that"
            )
        if not self._options.start:
            return
        self._require_tenants(found)
        plan.steps.append(("beside_node", "validate", "--offline"))
        if is_new or not is_running:
            plan.steps.append(("switch",))
            data = self._node.home / "data"
            if record and record.has_run and not (is_new or data_files(data)):
                raise refusal(
                    f"{record.identity} has run here, but its data in {data} is gone",
                    "mount its disk, or replace the node (docs/operate/replace.md)",
                )
            # Only a node that has started has an audit trail. A restore creates just the stores.
            if is_new or not (data_files(data) and (data / "audit").exists()):
                self._plan_first_start(plan, found.file.cluster if found else self._cluster())
            plan.add("start the node", ("start_node",))
        elif record and is_outdated:
            self._require_dispensable(record)
            plan.add("restart the node", ("switch",), ("start_node",))
        else:
            plan.add("let the node reload its files, without a restart", ("in_node", "reload"))
        has_served = survey and survey.own.is_ready and not is_new
        plan.steps.append(("finish", "serving") if has_served else ("finish",))

    def _plan_hsm(self, plan: Plan, *, is_needed: bool) -> None:
        chosen = self._options.hsm
        if is_needed and chosen:
            plan.add(self.choose_hsm(plan, chosen))
        elif is_needed:
            plan.add("ask which HSM keeps the seat's keys")
            plan.needs_hsm = True
        elif chosen and chosen != self._settings().get("hsm.module"):
            raise refusal(
                f"--hsm only chooses the HSM of a new machine, and {self._node.settings} does not "
                f'have module = "{chosen}" under [hsm]',
                "write that line there if the node is to use it, or leave out --hsm",
            )

    def choose_hsm(self, plan: Plan, module: str) -> str:
        """Make the plan write this PKCS#11 library into node.toml, and return a line for it."""
        plan.steps = [(*each, module) if each[0] == "write" else each for each in plan.steps]
        if module == SOFTHSM:
            return "keep the seat's keys in SoftHSM, which is only for tests"
        return (
            f"keep the seat's keys in the token {TOKEN_LABEL!r} of {module}. Before the node can "
            f"start, initialise that token, and write its PIN to {self._host.secrets / 'pin'}"
        )

    def _plan_first_start(self, plan: Plan, cluster: ClusterFile) -> None:
        is_founder = plan.identity.node in cluster.founders()
        source = self._backup_options(cluster) if cluster.epoch and is_founder else []
        consent = ["--yes"] if self._options.consent else []
        plan.add(
            "ask three custodians for their words, unless the HSM has the seat's keys already",
            ("stop_node",),
            ("instead_of_node", "provision", "--resume", *source, *consent),
        )
        if source:
            plan.add("load the backup", ("instead_of_node", "restore", *source))
        elif is_founder:
            plan.add(
                "found the vault WITHOUT ANY ACCOUNTS. If this node has ever run, stop here, and "
                "read docs/operate/disaster-recovery.md"
            )

    def _backup_options(self, cluster: ClusterFile) -> list[str]:
        url = self._options.backups
        if url is None:
            raise InvalidInputError(
                f"this node begins with the backup of restore {cluster.epoch}. Nothing was "
                "changed: give the backups' URL or folder with --from"
            )
        if backup_copy.is_folder(url):
            backup_copy.check(Path(url), cluster)
            url = f"{NODE_HOME}/{backup_copy.NAME}"
        return [f"--from={url}", *(f"--storage-option={x}" for x in self._options.storage_options)]

    def write(self, planned: str = "", hsm: str = "") -> None:
        """Write the vault's files. A running node is not affected yet.

        `planned` is the digest of the site file that the operator has confirmed, and `hsm` the
        PKCS#11 library that the operator has chosen.
        """
        host, options = self._host, self._options
        if options.file:
            found = compare(host, options.file, options.package)
            if planned != found.file.digest:
                raise refusal(
                    f"{options.file} has changed since this command checked it",
                    "find out why, and repeat the command",
                )
            if found.kind != "update" and local_node.is_locked(self._node.home / "data"):
                raise refusal("the old node still runs", "stop it, and repeat this command")
            write_files(host, found, options.file, self._report, hsm)
        identity = require_installed(host).identity
        host.repair(identity.seat)
        if identity.epoch and options.backups and backup_copy.is_folder(options.backups):
            backup_copy.make(Path(options.backups), self._cluster(), self._node)

    def switch(self) -> None:
        """Write the files that make the machine run the wanted release.

        For a node, first check again that its ports are usable and that the vault can do without
        the node during a restart.
        """
        record = require_installed(self._host)
        if record.identity.seat != SERVICES:
            self.check_ports()
            self._require_dispensable(record)
        replace(record, started="").save(self._host)
        for path, data in self._host.program_files(record.identity.seat).items():
            put(path, data)

    def check_ports(self) -> None:
        """Check the ports again.

        Compose reports the ports of a new service only after the service's files are written.
        """
        record = require_installed(self._host)
        self._require_ports(record.identity.seat, record)

    def finish(self, goal: str = "running") -> None:
        """Record that the programs were started, and wait until the node serves clients.

        Unless `goal` is "serving", it is enough that the node runs and is waiting for other sites.
        """
        record = require_installed(self._host)
        listening = self._host.listeners(record.identity.seat)
        addresses = [each.address for each in listening]
        record = replace(record, started=self._settings_digest(), addresses=addresses)
        if record.identity.seat == SERVICES:
            record.save(self._host)
            self._finish_services(listening)
            return
        address = self._host.ops_address()
        replace(record, ops=address).save(self._host)
        with suppress(FileNotFoundError):
            shutil.rmtree(self._node.home / backup_copy.NAME)
        self._report("Waiting for the node. Ctrl-C ends only the waiting.")
        for _ in _polling(self._options.wait_s):
            if (survey := quorum.ask(address)) is None:
                continue
            replace(record, ops=address, has_run=True).save(self._host)
            if survey.own.is_ready:
                self._report(f"Done: {survey.own}.")
                return
            count = sum(each.reachable for each in survey.nodes)
            if count < survey.threshold and goal != "serving":
                self._report(
                    f"Done: the node runs. It serves once {survey.threshold} nodes run, and so far "
                    f"sees {count}, itself included."
                )
                return
        raise DegradedError(
            f"after {self._options.wait_s:g} s, {survey.own if survey else 'the node is silent'}. "
            "Read its log (docs/reference/local.md), and let no other site restart meanwhile"
        )

    def _finish_services(self, silent: Sequence[Listener]) -> None:
        for _ in _polling(self._options.wait_s):
            if not (silent := [each for each in silent if not listeners.answers(each)]):
                break
        else:
            raise DegradedError(
                f"after {self._options.wait_s:g} s, the service {silent[0].program} is silent. "
                "Read its log (docs/operate/backups.md)"
            )
        if not self.has_backup:
            raise DegradedError(
                "the services run, but have stored no backup, for the reason above. They keep "
                "trying: repair that, and repeat this command to see whether they succeed"
            )
        self._report("Done: the services run, and the storage has a current backup.")

    def look(self, record: Record) -> tuple[bool, quorum.Survey | None]:
        """Return whether the node runs and, if it answers, its report on the state of all nodes."""
        addresses = dict.fromkeys(filter(None, (record.ops, self._host.ops_address())))
        for _ in _polling(ANSWER_S):
            for survey in map(quorum.ask, addresses):
                if survey and survey.asked_by == record.identity.node:
                    return True, survey
            if not local_node.is_locked(self._node.home / "data"):
                return False, None
        return True, None

    def _require_ports(self, seat: int, record: Record | None) -> None:
        def runs(program: str) -> bool:
            if seat == SERVICES:
                return self._host.runs(program)
            return local_node.is_locked(self._node.home / "data")

        last = record.addresses if record else []
        listeners.require_usable(self._host.listeners(seat), last, runs)

    def _require_tenants(self, found: Changes | None) -> None:
        if not ((found and found.tables) or tenant_tables.read(self._node.settings)):
            raise refusal(
                f"neither a site file nor {self._node.settings} has the vault's [[tenants]] with "
                "their sign-in limits",
                "apply the site file with --no-start. Then copy those tables from another site, "
                f"or get a file from a coordinator who has put them into {tenant_tables.SOURCE}",
            )

    def _require_dispensable(self, record: Record) -> None:
        obstacle = ""
        for _ in _polling(min(quorum.SETTLE_S, self._options.wait_s)):
            is_running, survey = self.look(record)
            obstacle = quorum.restart_obstacle(survey, force=self._options.force)
            if not (is_running and obstacle):
                return
        raise NoQuorumError(f"the node was not restarted, because {obstacle}")

    def _require_given_up(self, survey: quorum.Survey | None) -> None:
        if survey and survey.own.is_ready and not self._options.force:
            raise refusal(
                f"this file gives up the machine's node, but {survey.own} and serves clients",
                "ask the coordinator why, and add --force only if that node must go",
            )

    def _cluster(self) -> ClusterFile:
        return cluster_file.load(self._node.cluster)

    def _settings(self) -> dict[str, object]:
        """The settings of node.toml, by names such as `tls.ca_file`."""
        path, found = self._node.settings, dict[str, object]()
        for name, value in read_toml(path, "configuration").items() if path.exists() else ():
            if isinstance(value, dict):
                found |= {f"{name}.{key}": each for key, each in value.items()}
            else:
                found[name] = value
        return found

    def _settings_digest(self) -> str:
        fixed = sorted(
            repr(each) for each in self._settings().items() if not is_reloadable(each[0])
        )
        return hashlib.sha256(repr([fixed, self._host.start_settings()]).encode()).hexdigest()

    def _require_usual_paths(self) -> None:
        """Refuse a node.toml with custom paths for the cluster file, the data or the TLS files.

        With such paths, the node would never read the files that this command writes.
        """
        node, settings = self._node, self._settings()
        paths = {"cluster_file": node.cluster, "data_dir": node.home / "data"}
        paths |= {f"tls.{name}_file": node.tls / f"{name}.pem" for name in ("ca", "cert", "key")}
        for name, path in paths.items():
            usual = Path(NODE_HOME, path.relative_to(node.home))
            if Path(str(settings.get(name, usual))) != usual:
                raise refusal(
                    f"{node.settings} has its own {name}",
                    f'move that to {path}, and set {name} = "{usual}"',
                )


def _write_step(found: Changes | None) -> Step:
    return ("write", found.file.digest) if found else ("write",)


def _polling(seconds: float) -> Iterator[None]:
    """Yield at once, and then after each pause until the time is up."""
    deadline = time.monotonic() + seconds
    yield
    while time.monotonic() < deadline:
        time.sleep(POLL_S)
        yield
