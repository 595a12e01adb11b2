"""Reload of a node's configuration, by SIGHUP or POST /v1/reload.

A reload is atomic: it applies either all settings that can change in a running node, or none.
Invalid files change nothing and raise an alarm until the next successful reload. The files are read
in a thread and applied in one step on the event loop, so that no request and no handshake sees half
of the change. The files are checked in the same way as when the node starts.

While its certificate is due for renewal, a node also looks for a new one by itself. It must not
wait for an admin call, because an expired certificate would make that call impossible. In this case
it reads only the TLS files, so that it never applies a node.toml that somebody is still editing.

A node in Kubernetes loads its TLS files in the same way whenever the kubelet replaces them. That
happens a minute or two after their Secret has changed, so a reload by the operator comes too early.
"""

from __future__ import annotations

import asyncio
import datetime as dt
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from cluster.duties import running_timeout
from cluster.fatal import end_process
from cluster.threads import start_threads
from cluster.transport.certificates import CertificateError
from node.config import account_names, public_certificate, tls_files
from node.config.node_toml import ConfigError
from node.config.reload_plan import ReloadPlan, plan
from node.config.running import RunningConfig, read_config
from node.delivery.probe import probe_receivers

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.monitoring.events import EventLog

READ_S: Final = 10.0
"""Time limit for reading a few small files; a disk that takes longer is considered dead."""
ALARM: Final = "configuration"
"""The alarm of a refused reload begins with this word."""


def _reason(error: Exception) -> str:
    """Why files were refused. The text of an unexpected error is left out: it may quote a key."""
    if isinstance(error, ConfigError | CertificateError | OSError):
        return " ".join(str(error).split())
    return f"checking the files raised {type(error).__name__}; undo the last change and report this"


class Reloader:
    """The running configuration of one node.

    Args:
        path: the node's TOML file.
        running: the configuration with which the node started.
        cluster: the cluster file.
        entry: the entry of this node in the cluster file.
        apply: applies a plan on the event loop. If it raises CertificateError or OSError, it must
            not have changed anything. Any other error ends the node.
        events: records the result of each reload.
        settle: returns when all workers have applied the plan.

    """

    def __init__(
        self,
        path: Path,
        running: RunningConfig,
        cluster: ClusterFile,
        entry: NodeEntry,
        apply: Callable[[ReloadPlan], None],
        events: EventLog,
        settle: Callable[[], Awaitable[None]],
    ) -> None:
        self._path = path
        self.running = running
        self._cluster = cluster
        self._entry = entry
        self._apply = apply
        self._events = events
        self._settle = settle
        self._lock = asyncio.Lock()
        self._threads = start_threads("reload", 2)
        """Reads that hang must not use up the threads of other duties."""
        self._reload_error = running.refusal
        self._renewal_error = ""
        self._seen_error = ""
        """The error from the last read of the TLS files. It is reported if the next read repeats
        it."""
        self._kubelet_links = tls_files.kubelet_links(running.config)
        self._loaded_versions: list[Path] = []
        """The targets of `_kubelet_links` when the TLS files were last accepted."""
        if running.refusal:
            self._record_refusal("start", running.refusal)

    def adopt(self, cluster: ClusterFile) -> None:
        """Use a newer cluster file for later checks; this node may have other addresses in it."""
        self._cluster = cluster
        self._entry = next((e for e in cluster.nodes if e.id == self._entry.id), self._entry)

    @property
    def failed(self) -> str:
        """Why the last reload was refused; empty when it was accepted, or there was none."""
        return self._reload_error or self._renewal_error

    @property
    def alarms(self) -> list[str]:
        """One alarm while the files are invalid and the node runs with older values."""
        return [f"{ALARM}: {self.failed}"] if self.failed else []

    async def reload(self, who: str) -> ReloadPlan:
        """Read and apply the files, one reload at a time; `who` is "operator ada" or "SIGHUP".

        Raises:
            ConfigError: the files are invalid; the node keeps its configuration.

        """
        async with self._lock:
            try:
                found = await self._read(self._plan)
                await probe_receivers(self._path, found.outcome.config, self.running.config)
                self._apply_or_end(found)
            except Exception as error:  # noqa: BLE001 - later reloads must still work
                self._reload_error = _reason(error)
                self._record_refusal(who, self._reload_error)
                raise ConfigError(self._reload_error) from None
            self.running = found.outcome
            self._reload_error = self._renewal_error = ""
        try:
            await asyncio.shield(self._remember())
            await self._settle()
        finally:  # Record the reload even if the operator has disconnected.
            self._record(who, found)
        return found

    async def _remember(self) -> None:
        async with self._lock:
            with suppress(TimeoutError):  # A disk that hangs has its own alarm.
                async with running_timeout(READ_S):
                    await asyncio.get_running_loop().run_in_executor(
                        self._threads, account_names.remember, self.running.config
                    )

    async def load_renewal(self) -> None:
        """Load new TLS files, if the kubelet has replaced them or the certificate in use is due."""
        versions = [link.resolve() for link in self._kubelet_links]
        is_due = tls_files.is_due(self.running.pair.chain, self._entry, dt.datetime.now(dt.UTC))
        if versions == self._loaded_versions and not is_due:
            return
        async with self._lock:
            try:
                found = await self._read(self._plan_renewal)
                if found.changed:
                    self._apply_or_end(found)
                    self.running = found.outcome
                    self._record("renewal", found)
            except Exception as error:  # noqa: BLE001 - later reloads must still work
                line = _reason(error)
                # An error that occurs only once may come from a file that was still being copied.
                if line == self._seen_error != self._renewal_error:
                    self._renewal_error = line
                    self._record_refusal("renewal", line)
                self._seen_error = line
            else:
                self._seen_error = self._renewal_error = ""
                self._loaded_versions = versions

    def _apply_or_end(self, found: ReloadPlan) -> None:
        try:
            self._apply(found)
        except (CertificateError, OSError):
            raise
        except Exception as error:  # noqa: BLE001 - a part of the node may still trust a removed CA
            end_process(f"applying a reload raised {type(error).__name__}; start the node again")

    def _record_refusal(self, who: str, line: str) -> None:
        text = f"by {who}: {line}"
        self._events.record("reload-refused", text, level="error", by=who, reason=line)

    def _record(self, who: str, found: ReloadPlan) -> None:
        changed, pending = ", ".join(found.changed), ", ".join(found.needs_restart)
        text = f"by {who}: {changed or 'nothing'} changed"
        if pending:
            text += f"; {pending} needs a restart"
        self._events.record("reload", text, by=who, changed=changed, needs_restart=pending)

    async def _read(self, make_plan: Callable[[], ReloadPlan]) -> ReloadPlan:
        try:
            async with running_timeout(READ_S):
                return await asyncio.get_running_loop().run_in_executor(self._threads, make_plan)
        except TimeoutError:
            raise ConfigError(
                f"configuration {self._path} and the files that it names could not be read "
                f"within {READ_S:.0f} s; check the disk"
            ) from None

    def _plan(self) -> ReloadPlan:
        offered = read_config(self._path)
        node_id = offered.config.node_id
        if node_id != self._entry.id:
            raise ConfigError(
                f"configuration {self._path}: node_id is {node_id}, but this is node "
                f"{self._entry.id}; use the file of this node"
            )
        in_use = account_names.namings(self.running.config.tenants)
        for line in account_names.unconfirmed(in_use, offered.config.tenants).values():
            raise ConfigError(line)
        return self._checked(offered)

    def _plan_renewal(self) -> ReloadPlan:
        running, config = self.running, self.running.config
        pair = tls_files.read(config.tls.files)
        if self._kubelet_links:
            public = public_certificate.read(config, pair.own)
            return self._checked(replace(running, pair=pair, public=public))
        if pair.chain == running.pair.chain:
            return ReloadPlan((), (), running)
        return self._checked(replace(running, pair=pair))

    def _checked(self, offered: RunningConfig) -> ReloadPlan:
        new, current = offered.pair, self.running.pair
        tls_files.check_key(new)
        if new.chain != current.chain:
            tls_files.check_replacement(
                new, current, self._cluster, self._entry, dt.datetime.now(dt.UTC)
            )
        if (new.chain, new.authorities) != (current.chain, current.authorities):
            tls_files.check_authorities(new)
        if offered.public is not None and offered.public != self.running.public:
            name = f"clients.cert_file {offered.config.clients.cert_file}"
            tls_files.check_dates(name, offered.public.chain[0], dt.datetime.now(dt.UTC))
        return plan(self.running, offered)
