"""Runs one call of a `Client` in the core, in virtual time, with the Python SDK's results."""

from __future__ import annotations

import functools
import ssl
from dataclasses import asdict, dataclass
from urllib.parse import urlsplit

import msgspec

from cluster.transport.certificates import create_authority, issue, node_uri
from quorumvault import errors
from quorumvault._io.messages import Race
from quorumvault._log import log
from quorumvault._values import core
from quorumvault_engines._engines import CoreCall, CoreMemory
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from tests.support.sdk.effects import EffectError
from tests.support.sdk.state_format import decode_state, encode_state

NONSENSE = {
    "load": {"type": "loaded", "state": "\0\0\0"},
    "token": {"type": "token", "token": ""},
    "stretch": {"type": "stretched", "output": "AAAA"},
    "save": {"type": "in-use"},
}


@dataclass(eq=False)
class Running:
    """An effect that the core has started.

    Attributes:
        ends_at: when a sleep or a request that hangs is over; None for an effect that is quick.
        batch: a key shared by the copies of a request that left together.
        overtaken: a copy of this GET was answered, so this one is a little slower.
        result: the result of a request whose answer is slow.

    """

    effect: dict
    ends_at: float | None = None
    batch: tuple = ()
    overtaken: bool = False
    result: dict | None = None


class RustCore:
    """Uses the core as the SDKs for apps do. Unless it is pinned, it sees no certificates."""

    may_be_repeated: bool | None = None

    def __init__(self, client) -> None:
        self.client = client
        self.running: list[Running] = []
        self.races: dict[int, Race] = {}

    def register(self, password, key, replace):
        key = key and b64u_encode(key)
        return self._run(
            "register", password=core.typed_password(password), backup_key=key, replace=replace
        )

    def change_password(self, old, new):
        return self._run(
            "change-password",
            password=core.typed_password(old),
            new_password=core.typed_password(new),
        )

    def resume(self):
        return self._run("resume-registration")

    def abandon(self):
        return self._run("abandon-registration")

    def recover(self, password):
        return self._run("recover", password=core.typed_password(password))

    def status(self):
        return self._run("status")

    def confirmed_status(self, confirmation):
        status, confirmation.was_missed = self._run("confirmed-status", **asdict(confirmation))
        return status

    def delete(self, only, final=False):
        return self._run("delete", only=only and b64u_encode(only), final=final)

    def undo(self, since):
        return self._run("undo", since=since)

    def remove_state(self, force):
        return self._run("remove-state", force=force)

    def _run(self, operation: str, **arguments):
        client = self.client
        if operation in {"register", "change-password"}:
            arguments["allow_weak_password"] = True  # the tests' passwords are short
        task = {
            "timeout_ms": client.timeout_s * 1000,
            "connection": self._connection(),
            "volatile": client.is_volatile,
            "operation": {"type": operation, **arguments},
        }
        call, finished = CoreCall(msgspec.json.encode(task), client.memory or CoreMemory()), {}
        try:
            while True:
                clocks = {"now_ms": round(client.now * 1000, 3), "date_ms": client.date_s * 1000}
                step = msgspec.json.decode(call.step(msgspec.json.encode(clocks | finished)))
                for warning in step["warnings"]:
                    log.warning("%s", warning)
                if step["error"]:
                    raise error_of(step["error"])
                if step["outcome"]:
                    return (core.undone_of if operation == "undo" else result_of)(step["outcome"])
                self._start_and_cancel(step)
                finished = self._finish_one()
        finally:
            call.close()

    def _connection(self) -> dict:
        vaults = {"current": self.client.vault, "previous": self.client.previous}
        return {role: each and self._describe(each) for role, each in vaults.items()}

    def _describe(self, vault) -> dict:
        endpoints = [
            {"url": f"https://node-{node}.{vault.cluster_id}:{port}", "node": node, "seat": node}
            for port, node in enumerate(self.client.nodes, start=1)
        ]
        nfd_guess = self.client.nfd_guess or vault is self.client.previous
        keys = self.client.signing_keys() if vault is self.client.vault else None
        opaque_key = self.client.opaque_key(vault)
        return {
            "opaque_public_key": opaque_key and b64u_encode(opaque_key),
            "cluster_id": str(vault.cluster_id),
            "endpoints": endpoints,
            "ca_pem": authority().cert_pem.decode() if self.client.pinned else None,
            "nfd_guess": nfd_guess,
            "signing_keys": keys and [b64u_encode(key) for key in keys],
        }

    def _start_and_cancel(self, step: dict) -> None:
        self.running = [each for each in self.running if each.effect["id"] not in step["cancel"]]
        batches: dict[tuple, list[dict]] = {}
        for effect in step["start"]:
            if effect["type"] == "send":
                batch = (step["start"][0]["id"], effect["method"], urlsplit(effect["url"]).path)
                batches.setdefault(batch, []).append(effect)
            else:
                ends_at = self.client.now + effect["ms"] / 1000 if "ms" in effect else None
                self.running.append(Running(effect, ends_at))
        for batch, copies in batches.items():
            by_endpoint = {endpoint_of(each): each for each in copies}
            order = self.client.by_speed(list(by_endpoint))
            self.running += [Running(by_endpoint[each], batch=batch) for each in order]

    def _finish_one(self) -> dict:
        """Perform effects, the quick ones first, until one has a result."""
        while True:
            first = min(self.running, key=lambda each: (each.ends_at or 0, each.overtaken))
            self.running.remove(first)
            if (result := self._perform(first)) is not None:
                return {"id": first.effect["id"], "result": result}

    def _perform(self, running: Running) -> dict | None:
        client, effect = self.client, running.effect
        kind = effect["type"]
        if running.ends_at is not None:
            client.now = max(client.now, running.ends_at)
            if kind == "send":
                return running.result or {"type": "no-answer", "cause": "timeout"}
            client.pauses.append(effect["ms"] / 1000)
            return {"type": "done"}
        if kind == "send":
            return self._send(running)
        try:
            return client.perform(kind, lambda: self._work_on_device(effect))
        except EffectError as failure:
            results = {"hang": None, "nonsense": NONSENSE.get(kind)}
            return results.get(failure.how, {"type": "failed"})
        except errors.StateFileError as error:
            return {
                "type": "failed",
                "detail": str(error),
                "reason": "full" if error.reason == "full" else None,
            }

    def _work_on_device(self, effect: dict) -> dict:
        store = self.client.store
        match effect["type"]:
            case "token":
                return {"type": "token", "token": "a.b.c"}
            case "stretch":
                return {"type": "stretched", "output": effect["input"]}
            case "load":
                return {"type": "loaded", "state": store.read()}
            case "save":
                state = decode_state(effect["state"].encode())
                assert encode_state(state).decode() == effect["state"], "its layout has changed"
                store.write(effect["state"])
            case "remove":
                store.erase(effect["state"])
        return {"type": "done"}

    def _end_unsent(self, effect: dict, cause: str, after_s: float) -> dict | None:
        if cause == "connect-timeout" or after_s * 1000 > effect["timeout_ms"]:
            cause, after_s = "connect-timeout", effect["timeout_ms"] / 1000
        result = {"type": "no-answer", "cause": cause}
        if not after_s:
            return result
        self.running.append(Running(effect, self.client.now + after_s, result=result))
        return None

    def _send(self, running: Running) -> dict | None:
        client, effect = self.client, running.effect
        vault = client.vault if effect["vault"] == "current" else client.previous
        path, body = (
            "/" + effect["url"].split("/", 3)[3],
            effect["body"] and effect["body"].encode(),
        )
        tcp_s, tls_s = (
            client.handshake_s(endpoint_of(effect)) if "connect_only" in effect else (0, 0)
        )
        if race := effect.get("race"):
            places = self.races.setdefault(race["id"], Race(race["places"]))
            if not client.wins_race(vault, endpoint_of(effect), places.take_place):
                return self._end_unsent(effect, "outrun", tcp_s)
        if "connect_only" in effect:
            return self._end_unsent(effect, client.connect(vault, endpoint_of(effect)), tls_s)
        reply = client.send(vault, endpoint_of(effect), effect["method"], path, body)
        if reply == "timeout" or getattr(reply, "delay_s", 0) * 1000 > effect["timeout_ms"]:
            self.running.append(Running(effect, client.now + effect["timeout_ms"] / 1000))
            return None
        if isinstance(reply, str):
            return {"type": "no-answer", "cause": reply}
        is_enough = reply.status == 200 and effect["method"] == "GET" and not reply.delay_s
        for each in self.running:
            each.overtaken |= is_enough and each.batch == running.batch
        seat = client.leads_to(client.nodes[endpoint_of(effect)])
        result = {
            "type": "answer",
            "certificate": self._certificate(vault, seat),
            "may_be_repeated": self.may_be_repeated,
            "status": reply.status,
            "body": reply.body.decode(errors="replace"),
            "retry_after": None if reply.retry_after is None else str(int(reply.retry_after)),
        }
        if not reply.delay_s:
            return result
        self.running.append(Running(effect, client.now + reply.delay_s, result=result))
        return None

    def _certificate(self, vault, seat: int) -> str:
        return certificate(vault.cluster_id, vault.replaced.get(seat, seat), seat)


class PythonCore(RustCore):
    """Uses the core as the Python SDK does. Unless it is pinned, it knows no seat in advance."""

    may_be_repeated = False

    def register(self, password, key, replace):
        return super().register(password, key, "same" if replace == "own" else replace)

    def _describe(self, vault) -> dict:
        described = super()._describe(vault) | {"ca_pem": authority().cert_pem.decode()}
        for each, node in zip(described["endpoints"], self.client.nodes, strict=True):
            named = self.client.endpoint(node)
            each.update(node=named.node, seat=named.seat)
        return described

    def _certificate(self, vault, seat: int) -> str:
        named_seat = seat if self.client.certifies_seats else None
        return certificate(vault.cluster_id, vault.replaced.get(seat, seat), named_seat)


@functools.cache
def authority():
    return create_authority("test", days=1)


@functools.cache
def certificate(cluster_id, node: int, seat: int | None) -> str:
    uri = node_uri(cluster_id, node)
    issued = issue(
        authority(), uri=uri, hosts=["node"], days=1, server=True, client=False, seat=seat
    )
    return b64u_encode(ssl.PEM_cert_to_DER_cert(issued.cert_pem.decode()))


def endpoint_of(send: dict) -> int:
    return send["endpoint"]


def error_of(found: dict) -> Exception:
    if found["kind"] == "token-failed":  # Python raises the exception of the token function
        error = EffectError("fail")
        error.add_note(found["message"])
        return error
    return core.error_of(found)


def result_of(found: dict):
    match found["type"]:
        case "registered":
            return core.registered_of(found)
        case "recovered":
            return b64u_decode(found["backup_key"])
        case "abandoned":
            return found["existed"]
        case "status":
            return core.status_of(found)
        case "confirmed-status":
            return core.status_of(found["status"]), found["was_missed"]
    return None
