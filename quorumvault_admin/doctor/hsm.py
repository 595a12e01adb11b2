"""Tests a node's HSM token for `quorumvault doctor`, with the same code that the node uses.

It tries the PIN once, and leaves the token as it was: a trial stamp is destroyed again. When no
node runs, it also reads the identity row of each store, without a lock, to compare that row with
the store's stamp on the token. The test runs in a separate process, because a vendor's library may
hang or crash when its device is unavailable.
"""

from __future__ import annotations

import multiprocessing
import os
import resource
import signal
import time
from typing import TYPE_CHECKING, Final
from uuid import UUID

import msgspec
from msgspec.structs import replace

from cluster.next_step import for_node
from cluster.raft.boot import BootRefused
from cluster.raft.hsm_stamp import Stamp, StampError, decode_stamp
from cluster.schema import META_IDENTITY, decode_identity, group_key
from cluster.storage.format import (
    DATA_FILE,
    FORMAT_KEY,
    STORE_TABLE,
    Macs,
    StoreError,
    check_format,
)
from cluster.storage.layout import store_paths
from cluster.types import ShardId
from cluster.workers import WorkerSlot
from hsm import errors, stamps
from hsm.errors import HsmError
from hsm.module import get_module
from hsm.probe import Seat, check_device, open_keys
from hsm.softhsm_sync import has_foreign_files
from hsm.speed import measure_hmac_ms
from hsm.token import open_token
from node.config.hsm_settings import hsm_settings
from node.startup.stores import check_layout, check_shards, read_stamps
from quorumvault_admin.doctor.facts import HsmFacts
from quorumvault_engines._engines import StoreDamage, StoreFile
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.running_time import waits

if TYPE_CHECKING:
    from multiprocessing.connection import Connection
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from hsm.module import Module
    from hsm.settings import HsmSettings
    from hsm.token import OpenToken
    from node.config.node_toml import NodeConfig

TIMEOUT_S: Final = 90.0
"""The time limit for the whole test. A slow HSM needs about ten seconds, and a single call that
hangs is reported sooner."""
REAP_S: Final = 1.0
"""How long to wait for the killed child. If it takes longer, it is stuck and is abandoned."""
MAX_FACTS_BYTES: Final = 1 << 16
STAMP_TRIES: Final = 5
"""Reading the stamp is retried, because a running node may replace it during the read."""
_STEPS: Final[tuple[tuple[type[HsmError], str], ...]] = (
    (errors.ModuleMissing, "install the PKCS#11 library, or correct hsm.module"),
    (errors.ModuleDown, "start its device or daemon; for SoftHSM check SOFTHSM2_CONF"),
    (
        errors.PinWrong,
        "write the correct PIN to hsm.pin_file; do not guess: tokens lock themselves",
    ),
    (errors.PinLocked, "have the security officer reset the user PIN"),
    (errors.PinFinalTry, "log in once with the vendor's tool and the correct PIN"),
    (errors.KeyMismatch, "use the token and the cluster.json of the same vault"),
)


def round_trip(
    config: NodeConfig, cluster: ClusterFile, entry: NodeEntry, *, is_running: bool
) -> HsmFacts:
    """Open the token as the node does, sign, and read the stamp.

    This happens in a child process, which is killed after TIMEOUT_S. Only the stores of a stopped
    node are read.
    """
    try:
        settings = hsm_settings(config)
        checks = {name: bytes.fromhex(value) for name, value in cluster.check_values.items()}
        seat = Seat(entry.seat, len(cluster.nodes), cluster.threshold, checks)
    except ValueError as error:
        return HsmFacts(
            f"the login was not tried: {error}", "write the token's PIN to hsm.pin_file"
        )
    data_dir = None if is_running else config.data_dir
    # Forked, not spawned: a spawned process would import modules from the working directory.
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    probe = context.Process(target=_probe, args=(sender, settings, seat, cluster.shards, data_dir))
    probe.start()
    sender.close()
    try:
        if not any(map(receiver.poll, waits(time.monotonic, TIMEOUT_S))):
            return HsmFacts(
                f"{config.hsm.module} did not answer within {TIMEOUT_S:.0f} s",
                "check the device, its network and its daemon; the node would hang, too",
            )
        return msgspec.json.decode(receiver.recv_bytes(MAX_FACTS_BYTES), type=HsmFacts)
    except EOFError:
        probe.join(REAP_S)
        return HsmFacts(
            f"{config.hsm.module} ended the process that loaded it ({_ending(probe.exitcode)})",
            "reinstall the PKCS#11 library for this machine; the node would crash, too",
        )
    finally:
        probe.kill()
        probe.join(REAP_S)
        receiver.close()


def _probe(
    sender: Connection, settings: HsmSettings, seat: Seat, shards: int, data_dir: Path | None
) -> None:
    """Use the token and send the facts to the parent. This runs in the child process."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # this process has the PIN in memory
    sender.send_bytes(msgspec.json.encode(_round_trip(settings, seat, shards, data_dir)))


def _ending(code: int | None) -> str:
    if code is None or code >= 0:
        return f"exit code {code}"
    try:
        return signal.Signals(-code).name
    except ValueError:
        return f"signal {-code}"


def _round_trip(settings: HsmSettings, seat: Seat, shards: int, data_dir: Path | None) -> HsmFacts:
    try:
        module = get_module(settings.module, settings.init_args)
        return module.call(lambda: _on_thread(module, settings, seat, shards, data_dir))
    except errors.Diagnosed as error:
        return HsmFacts(error.cause, error.next_step)
    except HsmError as error:
        step = next((step for kind, step in _STEPS if isinstance(error, kind)), "")
        return HsmFacts(
            str(error),
            step or "check the device; docs/reference/hsm-devices.md has the requirements",
        )


def _on_thread(
    module: Module, settings: HsmSettings, seat: Seat, shards: int, data_dir: Path | None
) -> HsmFacts:
    token = open_token(module, settings)
    try:
        check_device(token)
        keys = open_keys(token, seat)
        facts = HsmFacts(
            keys=len(keys.on_token),
            signing_key=b64u_encode(keys.signing_public_key),
            sign_ms=measure_hmac_ms(token, keys),
        )
        try:
            stamped = [decode_stamp(data) for data in _stamps(token)]
        except (HsmError, StampError) as error:
            return replace(facts, stamp_error=str(error))
        except BootRefused as error:
            return replace(facts, refusal=str(error))
        if not has_foreign_files(module.path):  # as root, a trial would block the node's stamps
            facts = replace(facts, stamp_ms=stamps.measure_ms(token, shards // len(stamped)))
    finally:
        token.close()
    facts = replace(
        facts,
        stamp_holder=f"node {stamped[0].node_id} of vault {_uuid(stamped[0].cluster_id)}",
        stamped=max(stamp.incarnation for stamp in stamped),
    )
    if data_dir is None or not os.path.exists(data_dir):  # noqa: PTH110 - Path.exists can raise
        return facts
    try:
        return _compare(facts, stamped, data_dir, shards, keys.state_key)
    except BootRefused as error:
        return replace(facts, refusal=for_node(str(error), stamped[0].node_id))
    except (StoreDamage, StoreError, msgspec.DecodeError, OSError) as error:
        wrong = f"the store cannot be read with this token's key ({str(error)[:200]})"
        return replace(facts, stored_error=wrong)


def _compare(
    facts: HsmFacts, stamped: list[Stamp], data_dir: Path, shards: int, state_key: bytes
) -> HsmFacts:
    """Return `facts` with the incarnation that the node's store on disk records.

    The doctor later compares that incarnation with the one in the HSM's stamp. With several
    workers, the result describes the first store that does not match its stamp.
    """
    workers = len(stamped)
    check_layout(data_dir, workers, shards)
    for index, path in enumerate(store_paths(data_dir, workers)):
        stored, groups = _stored(path, state_key, shards)
        if workers == 1:
            return replace(facts, stored=stored)
        name, own = path.relative_to(data_dir), stamped[index].incarnation
        check_shards(WorkerSlot(index, workers, shards), groups, name)
        if stored is None or not own <= stored <= facts.stamped + 1:
            return replace(facts, stamped=own, stored=stored, store=str(name))
    return replace(facts, stored=facts.stamped)


def _uuid(data: bytes) -> UUID | str:
    return UUID(bytes=data) if len(data) == 16 else data.hex()


def _stamps(token: OpenToken) -> list[bytes]:
    for _ in range(STAMP_TRIES - 1):
        try:
            return read_stamps(token)
        except (errors.HsmUnavailable, errors.StampMissing, BootRefused):
            continue
    return read_stamps(token)


def _stored(store: Path, state_key: bytes, shards: int) -> tuple[int | None, list[bytes]]:
    """Read the incarnation of a closed store, and the row keys of the shards that it holds."""
    if not (store / DATA_FILE).exists():
        return None, []
    file = StoreFile(store / DATA_FILE)
    check_format(Macs(state_key), file.look_up(STORE_TABLE, FORMAT_KEY), str(store))
    found = file.look_up("meta", META_IDENTITY)
    possible = (group_key(ShardId(shard)) for shard in range(shards))
    keys = [key for key in possible if file.look_up("group", key)]
    if found is None:
        return None, keys
    return decode_identity(Macs(state_key).open("meta", META_IDENTITY, found)).incarnation, keys
