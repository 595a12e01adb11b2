"""A compromised node 1 sends requests, forged commands and invalid frames (I1, I2, I9).

The other nodes refuse them, keep running, and give no share beyond the limit. At the end, all
secrets of two data centers together do not allow a single guess.
"""

from __future__ import annotations

import os
import ssl
import threading
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Any

import aiohttp
import msgspec
import pytest

from chaos import witness
from cluster.raft.messages import (
    Accepted,
    Forward,
    Hello,
    HostFrame,
    Nack,
    RaftMessages,
    SnapshotProgress,
    encode_frame,
)
from cluster.state_machine.commands import (
    Activate,
    Barrier,
    Charge,
    Delete,
    Expire,
    Prove,
    Register,
    encode_command,
)
from cluster.state_machine.record import LastProof, Record, decode_record, encode_record
from cluster.state_machine.record import Registration as StoredRegistration
from cluster.transport.framing import HOST_CHANNEL, LINK_PATH, SERVICE_CHANNEL
from node.evaluation.messages import (
    AttemptAsk,
    AttemptShare,
    CancelAsk,
    Declined,
    RegistrationAsk,
    RegistrationShare,
)
from node.evaluation.messages import encode_frame as service_frame
from node.refusals import Reason
from quorumvault_engines._engines import threshold_combine
from tests.support.engines import sodium_client as opaque
from tests.support.system import two_seats
from tests.support.system.accounts import Account
from tests.support.system.forged_leader import ForgedLeader, raft_message
from tests.support.system.harness import vault5
from tests.support.system.intruder import Intruder
from tests.support.system.owned import (
    HONEST,
    CompromisedVault,
    bad_frames,
    get,
    given,
    issued,
    lines,
    link,
    node_files,
    operator,
    seat_state,
    server_key,
    status,
)
from tests.support.system.plain_client import Registration, unb64
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping


pytestmark = pytest.mark.system

LIMIT = 3
RIGHT, WRONG = b"right", b"wrong"


@pytest.fixture(scope="module")
def attack(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CompromisedVault]:
    root = tmp_path_factory.mktemp("owned")
    with vault5(root, limit=LIMIT, grace_s=3, shards=1) as vault:
        names = ("open", "full", "locked", "deleted", "replaced", "emptied", "forged-proof")
        names += ("hidden",)
        accounts = {name: Account(vault, name) for name in names}
        made = {name: accounts[name].register(2, RIGHT, name.encode()) for name in names}
        charged = {"open": 1, "full": 0, "locked": LIMIT, "emptied": 2, "forged-proof": 2}
        guesses = {
            name: [accounts[name].guess(3, RIGHT) for _ in range(charged.get(name, 1))]
            for name in names
        }
        accounts["replaced"].register(4, RIGHT, b"newer")
        for name, final in (("deleted", "true"), ("hidden", "false")):
            deleted = accounts[name]
            path = f"/v1/record?era={deleted.look(2).era}&final={final}"
            deleted.client.must(deleted.url(2), "DELETE", path)
        wait_until(lambda: accounts["locked"].look(2).state == "locked", "locked", 20)
        vault.terminate(1)
        owned = seat_state(vault, 1, [])
        for account in accounts.values():
            account.nodes = HONEST
        yield CompromisedVault(vault, owned, accounts, made, guesses)
        for account in accounts.values():
            account.close()


@pytest.fixture(scope="module")
def intruder(
    attack: CompromisedVault, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Intruder]:
    folder = tmp_path_factory.mktemp("intruder") / "files"
    with Intruder(attack.vault, 1, folder) as owned:
        yield owned


@pytest.fixture(autouse=True)
def everybody_stays_up(attack: CompromisedVault) -> Iterator[None]:
    """Check after each test that no node has ended, and no share was given beyond the limit."""
    pids = {node: attack.vault.cluster.nodes[node].process.pid for node in HONEST}
    yield
    for node, pid in pids.items():
        if attack.over:
            break
        process = attack.vault.cluster.nodes[node].process
        assert process.returncode is None, f"node {node} ended"
        assert process.pid == pid
    testimony = witness.read(attack.vault.witnesses)
    assert testimony.violations(LIMIT) == []


def attempt_ask(record_id: bytes, era: int, ke1: bytes) -> Callable[[int], AttemptAsk]:
    return lambda number: AttemptAsk(number, record_id, era, ke1)


def refused_and_witnessed(
    attack: CompromisedVault, ask: AttemptAsk, answers: Mapping[int, Any]
) -> None:
    attempt = opaque.attempt_id(ask.record_id, ask.ke1).hex()
    for node, answer in answers.items():
        assert isinstance(answer, Declined), (node, answer)
        assert any(
            line["attempt_id"] == attempt and line["result"] == "refused" and line["seat"] == node
            for line in lines(attack, node)
        ), f"node {node} has not witnessed it"


# ------------------------------------------------------------------ the service channel


def test_peers_get_shares_of_a_charged_attempt(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    """Shows that requests sent in this way work at all."""
    guess = attack.guesses["open"][0]
    record_id = attack.made["open"].record_id
    before = attack.accounts["open"].seen()
    answers = intruder.ask(HONEST, attempt_ask(record_id, before.era, guess.login.ke1))
    assert all(isinstance(answer, AttemptShare) for answer in answers.values()), answers
    shares = [(node, answer.element) for node, answer in answers.items()]
    for chosen in combinations(shares, 3):
        assert threshold_combine(list(chosen)) == unb64(guess.answer["ke2"])[:32]
    assert attack.accounts["open"].seen() == before


def test_an_uncharged_attempt_gets_no_share(attack: CompromisedVault, intruder: Intruder) -> None:
    record_id, era = attack.made["open"].record_id, attack.accounts["open"].seen().era
    charged = attack.guesses["open"][0].login.ke1
    fresh = opaque.login_start(RIGHT).ke1
    asks = {
        "a fresh attempt": (record_id, era, fresh),
        "another element with the charged attempt's nonce": (
            record_id,
            era,
            fresh[:32] + charged[32:],
        ),
        "the charged element in another attempt": (record_id, era, charged[:32] + fresh[32:]),
        "the charged attempt in an era to come": (record_id, era + 1, charged),
        "the last era that there can be": (record_id, 2**53 - 1, charged),
    }
    before, shares = attack.accounts["open"].seen(), given(attack)
    pairs = [(node, attempt_ask(*ask)) for ask in asks.values() for node in HONEST]
    answers = intruder.ask_one_each(pairs)
    for number, (name, ask) in enumerate(asks.items()):
        told = dict(zip(HONEST, answers[4 * number : 4 * number + 4], strict=True))
        assert {answer.reason for answer in told.values()} == {Reason.TIMEOUT}, name
        refused_and_witnessed(attack, AttemptAsk(0, *ask), told)
    assert given(attack) == shares
    assert attack.accounts["open"].seen() == before


def test_an_attempt_that_can_never_be_charged_is_refused_at_once(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    fresh = opaque.login_start(RIGHT).ke1

    def of(name: str, *, era: int = 0, ke1: bytes = fresh) -> tuple[bytes, int, bytes]:
        return attack.made[name].record_id, attack.accounts[name].seen().era + era, ke1

    charged = {name: each[0].login.ke1 for name, each in attack.guesses.items() if each}
    asks = {
        "the charged attempt in the era before": (
            of("open", era=-1, ke1=charged["open"]),
            Reason.LATER_ERA,
        ),
        "an attempt of a replaced registration": (
            of("replaced", era=-1, ke1=charged["replaced"]),
            Reason.LATER_ERA,
        ),
        "a deleted record": (of("deleted", ke1=charged["deleted"]), Reason.REFUSED),
        "a deleted record in its living era": (
            of("deleted", era=-1, ke1=charged["deleted"]),
            Reason.LATER_ERA,
        ),
        "a locked record": (of("locked", ke1=charged["locked"]), Reason.REFUSED),
        "a locked record in its living era": (
            of("locked", era=-1, ke1=charged["locked"]),
            Reason.LATER_ERA,
        ),
        "an account that never was": ((os.urandom(32), 0, fresh), Reason.REFUSED),
        "no group element": (of("open", ke1=bytes(32) + fresh[32:]), Reason.REFUSED),
        "a non-canonical element": (of("open", ke1=b"\xff" * 32 + fresh[32:]), Reason.REFUSED),
    }
    shares = given(attack)
    for name, (ask, reason) in asks.items():
        answers = intruder.ask(HONEST, attempt_ask(*ask))
        assert {answer.reason for answer in answers.values()} == {reason}, (name, answers)
        refused_and_witnessed(attack, AttemptAsk(0, *ask), answers)
    assert given(attack) == shares


def test_a_registration_share_needs_the_exact_registration(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    made = attack.made["open"]
    request, proof_key = unb64(made.start["request"]), unb64(made.start["proof_key"])
    element = opaque.login_start(RIGHT).ke1[:32]
    active = (made.record_id, made.era, request, proof_key, made.registration_id)
    wrong = {
        "another element": (*active[:2], element, *active[3:]),
        "another era": (active[0], made.era + 1, *active[2:]),
        "another proof key": (*active[:3], os.urandom(32), active[4]),
        "another account": (attack.made["full"].record_id, *active[1:]),
        "another registration": (*active[:4], attack.made["full"].registration_id),
        "no element": (
            *active[:2],
            bytes(32),
            proof_key,
            opaque.registration_id(made.record_id, made.era, bytes(32), proof_key),
        ),
    }
    for name, fields in wrong.items():
        answers = intruder.ask(HONEST, lambda number, f=fields: RegistrationAsk(number, *f))
        assert {answer.reason for answer in answers.values()} == {Reason.REFUSED}, (name, answers)
        for node in HONEST:
            last = [line for line in lines(attack, node) if line["kind"] == "registration"][-1]
            assert (last["result"], last["registration_id"]) == ("refused", fields[4].hex()), name


def test_a_forged_registration_evaluates_under_another_key(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    made, guess = attack.made["open"], attack.guesses["open"][0]
    element = guess.login.ke1[:32]
    mine = opaque.proof_public_key(os.urandom(32))
    true = unb64(guess.answer["ke2"])[:32]
    record, server = unb64(made.upload["record"]), server_key(attack)
    assert two_seats.opens(record, server, RIGHT, guess.login.blind, true)
    for era in (made.era, made.era + 1):
        made_up = opaque.registration_id(made.record_id, era, element, mine)
        answers = intruder.ask(
            HONEST,
            lambda n, e=era, r=made_up: RegistrationAsk(n, made.record_id, e, element, mine, r),
        )
        assert all(isinstance(each, RegistrationShare) for each in answers.values())
        evaluated = threshold_combine([(node, answers[node].element) for node in (2, 3, 4)])
        assert evaluated != true
        assert not two_seats.opens(record, server, RIGHT, guess.login.blind, evaluated)


def test_invalid_service_frames_are_dropped_and_counted(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    record_id, ke1 = attack.made["open"].record_id, attack.guesses["open"][0].login.ke1
    pack = msgspec.msgpack.encode
    frames = [
        b"",
        b"\xc1",
        os.urandom(200),
        pack([1, []]),
        pack([2, [["attempt", 1, record_id, 1, ke1]]]),
        pack([1, [["attempt", 1, record_id, 1, ke1[:-1]]]]),
        pack([1, [["attempt", 1, record_id, 2**53, ke1]]]),
        pack([1, [["attempt", -1, record_id, 1, ke1]]]),
        pack([1, [["attempt", 1, record_id, 1, ke1, "more"]]]),
        pack([1, [["attempt", 1, record_id, 1, ke1]], "more"]),
        pack([1, [["give", 1]]]),
        pack([1, [["declined", 1, "busyx", 0]]]).replace(b"busyx", b"\xa5usyx"),
        pack([1, [["cancel", 1]] * 1025]),
        bytes(2 << 20),
    ]
    for node in HONEST:
        before = bad_frames(attack, node)
        for frame in frames:
            intruder.send(node, SERVICE_CHANNEL, frame)
        wait_until(lambda n=node, b=before: bad_frames(attack, n) == b + len(frames), "all counted")
    era = attack.accounts["open"].seen().era
    answers = intruder.ask(HONEST, attempt_ask(record_id, era, ke1))
    assert all(isinstance(answer, AttemptShare) for answer in answers.values())


def test_unrequested_answers_are_not_used(attack: CompromisedVault, intruder: Intruder) -> None:
    """Wrong shares, refusals and cancels with the numbers of requests to other nodes."""
    made = attack.made["full"]
    account = attack.accounts["full"]
    era = account.seen().era
    lie = opaque.multiply_base(opaque.random_scalar())
    frames = []
    for start in range(0, 1000, 250):
        numbers = range(start, start + 250)
        frames += [
            service_frame([AttemptShare(n, made.registration_id, era, lie) for n in numbers]),
            service_frame([Declined(n, Reason.LATER_ERA, era + 1) for n in numbers]),
            service_frame([CancelAsk(n) for n in numbers]),
        ]
    done, target, rounds = threading.Event(), [HONEST[0]], [0]
    nobodys = attempt_ask(os.urandom(32), 0, opaque.login_start(RIGHT).ke1)

    def flood() -> None:
        while not done.is_set():
            node = target[0]
            for frame in frames:
                intruder.send(node, SERVICE_CHANNEL, frame)
            # The answer shows that the node has read the earlier frames.
            intruder.ask([node], nobodys)
            rounds[0] += 1

    flooding = threading.Thread(target=flood)
    flooding.start()
    try:
        for target[0] in HONEST:
            before = rounds[0]
            while rounds[0] < before + 3:
                assert account.recover(target[0], RIGHT) == b"full"
    finally:
        done.set()
        flooding.join()


# ------------------------------------------------------------------ the host channel


@pytest.fixture(scope="module")
def believed(intruder: Intruder) -> Intruder:
    intruder.greet()
    return intruder


def forward(intruder: Intruder, command: bytes, seq: int) -> list[Any]:
    """Forward a command to every node; returns one answer from each."""

    def said(node: int) -> Any:
        for nack in intruder.heard(node, Nack):
            if (seq, 1) in nack.sends:
                return nack
        return next((a for a in intruder.heard(node, Accepted) if seq in a.seqs), None)

    for node in HONEST:
        intruder.say(node, Forward(0, [(seq, 1, command)]))
    wait_until(lambda: all(said(node) for node in HONEST), f"everybody answered {seq}")
    return [said(node) for node in HONEST]


def reasons(answers: list[Any]) -> list[str]:
    return sorted(a.reason if isinstance(a, Nack) else "accepted" for a in answers)


def test_invalid_forwarded_commands_do_not_enter_the_log(
    attack: CompromisedVault, believed: Intruder
) -> None:
    account = attack.accounts["open"]
    record_id, era = attack.made["open"].record_id, account.seen().era
    pack = msgspec.msgpack.encode
    commands = [
        b"",
        b"\xc1",
        os.urandom(100),
        bytes(4096),
        pack(["reset", record_id, era]),
        pack(["charge", record_id, era]),
        pack(["charge", record_id[:-1], era, bytes(32)]),
        pack(["charge", record_id, 2**53, bytes(32)]),
        pack(["charge", record_id, -1, bytes(32)]),
        pack(["charge", record_id, era, bytes(32), "more"]),
        pack(["charge", record_id, era, bytes(32)]) + b"\0",
        encode_command(Expire(record_id, era)),
    ]
    before = account.seen()
    for seq, command in enumerate(commands, start=1):
        answers = forward(believed, command, seq)
        assert reasons(answers) == ["malformed"] + ["not-leader"] * 3, command
    assert account.seen() == before


def test_forged_commands_do_not_change_a_record(
    attack: CompromisedVault, believed: Intruder
) -> None:
    account, made = attack.accounts["full"], attack.made["full"]
    proven = account.guess(2, RIGHT)
    assert account.prove(2, proven).status == 200
    signature = unb64(proven.proof[1]["signature"])
    old_attempt = opaque.attempt_id(made.record_id, proven.login.ke1)
    wrong = account.guess(3, WRONG)
    attempt = opaque.attempt_id(made.record_id, wrong.login.ke1)
    before = account.seen()
    record_id, era, registration = made.record_id, before.era, made.registration_id
    other = account.prepare(2, b"mine", b"mine")
    sealed = bytes(400)
    request, proof_key = unb64(other.start["request"]), unb64(other.start["proof_key"])
    old_request, old_key = unb64(made.start["request"]), unb64(made.start["proof_key"])
    commands = {
        "the last proof again": Prove(record_id, registration, era - 1, old_attempt, signature),
        "its signature in this era": Prove(record_id, registration, era, old_attempt, signature),
        "its signature for another attempt": Prove(
            record_id, registration, era, attempt, signature
        ),
        "no signature": Prove(record_id, registration, era, attempt, bytes(64)),
        "a proof of nobody's": Prove(record_id, other.registration_id, era, attempt, signature),
        "the active one activated": Activate(record_id, registration, bytes(64)),
        "what is not pending": Activate(record_id, other.registration_id, bytes(64)),
        "another seal for the active one": Register(
            record_id, made.era, old_request, old_key, sealed
        ),
        "an era gone by": Register(record_id, era - 1, request, proof_key, sealed),
        "a weak key": Register(record_id, era, request, b"\x01" + bytes(31), sealed),
        "a charge of an era gone by": Charge(record_id, era - 1, os.urandom(32)),
        "a charge of an era to come": Charge(record_id, era + 1, os.urandom(32)),
        "the same charge": Charge(record_id, era, attempt),
        "a deletion of another era": Delete(record_id, era + 1),
        "nothing": Barrier(),
    }
    for seq, (name, command) in enumerate(commands.items(), start=1000):
        answers = forward(believed, encode_command(command), seq)
        assert reasons(answers) == ["accepted"] + ["not-leader"] * 3, name
        assert account.seen() == before, name


def test_forged_charges_use_up_the_guesses_and_allow_no_extra_ones(
    attack: CompromisedVault, believed: Intruder
) -> None:
    account, made = attack.accounts["full"], attack.made["full"]
    assert account.recover(2, RIGHT) == b"full"
    era = account.seen().era
    tries = [opaque.login_start(WRONG).ke1 for _ in range(LIMIT + 2)]
    for seq, ke1 in enumerate(tries, start=2000):
        charge = Charge(made.record_id, era, opaque.attempt_id(made.record_id, ke1))
        assert reasons(forward(believed, encode_command(charge), seq))[0] == "accepted"
    for number, ke1 in enumerate(tries):
        answers = believed.ask(HONEST, attempt_ask(made.record_id, era, ke1))
        if number >= LIMIT:  # the list is full, or the record is locked already
            refused_and_witnessed(attack, AttemptAsk(0, made.record_id, era, ke1), answers)
            said = {answer.reason for answer in answers.values()}
            assert said <= {Reason.REFUSED, Reason.LATER_ERA}
    evaluated = witness.read(attack.vault.witnesses).evaluated()
    assert len(evaluated.get((made.registration_id.hex(), era), set())) <= LIMIT
    wait_until(lambda: account.look(2).state == "locked", "locked after its grace", 20)


APPEND, APPEND_RESPONSE, VOTE, HEARTBEAT = 3, 4, 5, 8


def test_an_invalid_host_frame_closes_only_the_link(
    attack: CompromisedVault, believed: Intruder
) -> None:
    account = attack.accounts["open"]
    before = account.seen()
    groups = {node: status(attack, node)["groups"][0] for node in HONEST}
    far = 1_000_000
    frames = {
        "nothing": lambda _to, _other: b"",
        "noise": lambda _to, _other: os.urandom(300),
        "another version": lambda _to, _other: msgspec.msgpack.encode([99, 1, []]),
        "text that is not UTF-8": lambda _to, _other: believed.frame(
            SnapshotProgress(0, "a", "going")
        ).replace(b"going", b"\xa5oing"),
        "entries behind an index of no term": lambda to, _other: raft(
            raft_message(APPEND, to, 1, 99, index=far, commit=far)
        ),
        "an unknown item": lambda _to, _other: msgspec.msgpack.encode([1, 1, [[99, 1]]]),
        "a shard that is none": lambda _to, _other: believed.frame(Forward(200, [])),
        "no message": lambda _to, _other: raft(b"\xff\xff"),
        "a message of a shard that is none": lambda to, _other: believed.frame(
            RaftMessages([(9, raft_message(HEARTBEAT, to, 1, 99))])
        ),
        "a vote in another's name": lambda to, other: raft(raft_message(VOTE, to, other, 99)),
        "a heartbeat in another's name": lambda to, other: raft(
            raft_message(HEARTBEAT, to, other, 99, commit=far)
        ),
        "an acknowledgement in another's name": lambda to, other: raft(
            raft_message(APPEND_RESPONSE, to, other, groups[to]["term"], index=far)
        ),
        "entries in the node's own name": lambda to, _other: raft(raft_message(APPEND, to, to, 99)),
        "a message to another node": lambda _to, other: raft(raft_message(VOTE, other, 1, 99)),
        "a message of no term": lambda to, _other: raft(raft_message(HEARTBEAT, to, 1, 0)),
        "another cluster's greeting": lambda _to, _other: believed.frame(
            Hello(bytes(16), 2_000_000, bytes(16))
        ),
    }

    def raft(message: bytes) -> bytes:
        return believed.frame(RaftMessages([(0, message)]))

    names = list(frames)
    for start in range(0, len(names), len(HONEST)):  # each node gets another one
        cuts = dict(believed.cuts)
        sent = dict(zip(HONEST, names[start:], strict=False))
        for node, name in sent.items():
            other = HONEST[HONEST.index(node) - 1]
            believed.send(node, HOST_CHANNEL, frames[name](node, other))
        for node, name in sent.items():
            believed.until_cut(node, cuts.get(node, 0))
            assert attack.vault.cluster.nodes[node].process.returncode is None, name
    believed.until_heard()
    for node in HONEST:  # no term changed
        assert status(attack, node)["groups"][0]["term"] == groups[node]["term"]
    assert account.seen() == before


def test_frames_of_an_earlier_incarnation_are_refused(
    attack: CompromisedVault, believed: Intruder
) -> None:
    account, made = attack.accounts["open"], attack.made["open"]
    before = account.seen()
    charge = encode_command(Charge(made.record_id, before.era, os.urandom(32)))
    for node in HONEST:
        old = encode_frame(HostFrame(1, [Forward(0, [(5000, 1, charge)])]))
        believed.send(node, HOST_CHANNEL, old)
        believed.say(node, Hello(believed.cluster.cluster_id.bytes, 1, os.urandom(16)))
        alarm = "or a second process (incarnation 1,"
        wait_until(
            lambda n=node, a=alarm: any(a in text for text in status(attack, n)["alarms"]),
            "an alarm about the older copy",
        )
        assert not any(5000 in a.seqs for a in believed.heard(node, Accepted))
    assert account.seen() == before


# ------------------------------------------------------------------ certificates


PEER_PATHS = (LINK_PATH, "/peer/snapshots/out-0-0")


@pytest.mark.parametrize("who", ["operator", "another cluster's node", "an unknown node", "itself"])
async def test_the_peer_port_accepts_only_peers_of_this_cluster(
    attack: CompromisedVault, tmp_path: Path, who: str
) -> None:
    cluster = attack.vault.cluster.cluster_id
    files = {
        "operator": lambda: operator(attack),
        "another cluster's node": lambda: issued(
            attack, tmp_path, "quorumvault://00112233-4455-6677-8899-aabbccddeeff/node/1"
        ),
        "an unknown node": lambda: issued(attack, tmp_path, f"quorumvault://{cluster}/node/6"),
        "itself": lambda: node_files(attack, 2),
    }[who]()
    assert await link(attack, 2, files) == 403
    for path in PEER_PATHS:
        assert (await get(attack, 2, "peer", path, files))[0] == 403


@pytest.mark.parametrize("listener", ["peer", "admin"])
async def test_a_certificate_of_another_authority_is_refused(
    attack: CompromisedVault, tmp_path: Path, listener: str
) -> None:
    cluster = attack.vault.cluster.cluster_id
    stranger = issued(attack, tmp_path, f"quorumvault://{cluster}/node/1", by_others=True)
    path = {"peer": LINK_PATH, "admin": "/v1/status"}[listener]
    for files in (None, stranger):
        with pytest.raises((aiohttp.ClientError, ssl.SSLError, ConnectionError)):
            await get(attack, 2, listener, path, files)


async def test_the_admin_port_refuses_node_certificates(
    attack: CompromisedVault, tmp_path: Path
) -> None:
    uri = "quorumvault://00112233-4455-6677-8899-aabbccddeeff/operator/eve"
    foreign = issued(attack, tmp_path, uri)
    for files in (node_files(attack, 1), node_files(attack, 2), foreign):
        code, text = await get(attack, 2, "admin", "/v1/status", files)
        assert code == 403, text
        assert "groups" not in text
    assert (await get(attack, 2, "admin", "/v1/status", operator(attack)))[0] == 200


# ------------------------------------------------------------------ a forged log


def stored(made: Registration) -> StoredRegistration:
    """A registration as it is stored, with an invalid seal."""
    return StoredRegistration(
        made.registration_id,
        made.era,
        unb64(made.start["request"]),
        unb64(made.start["proof_key"]),
        bytes(400),
    )


def alive(record: Record, made: Registration) -> Record:
    """The record with this registration active again, unlocked and with an empty list."""
    return Record(record.version + 2, record.era + 2, stored(made), None, (), None, False)


def test_a_forged_log_gets_no_more_than_the_limit_from_an_honest_ledger(
    attack: CompromisedVault, believed: Intruder
) -> None:
    """It claims to lead, installs forged records, and charges attempts."""
    records = {
        bytes.fromhex(key): bytes.fromhex(value) for key, value in attack.owned["records"].items()
    }
    ids = {name: made.record_id for name, made in attack.made.items()}
    old = {name: decode_record(records[each]) for name, each in ids.items()}
    emptied, proof = old["emptied"], old["forged-proof"]
    first = proof.attempts[0]
    lies = {
        "emptied": msgspec.structs.replace(emptied, attempts=()),
        "forged-proof": msgspec.structs.replace(
            proof,
            version=proof.version + 1,
            era=proof.era + 1,
            attempts=(),
            last_proof=LastProof(first, proof.era, os.urandom(64)),
        ),
        "replaced": alive(old["replaced"], attack.made["replaced"]),
        "deleted": alive(old["deleted"], attack.made["deleted"]),
        "hidden": alive(old["hidden"], attack.made["hidden"]),
        "locked": alive(old["locked"], attack.made["locked"]),
    }
    for name, lie in lies.items():
        records[ids[name]] = encode_record(lie)
    groups = [status(attack, node)["groups"][0] for node in HONEST]
    term = max(group["term"] for group in groups) + 5
    index = max(group["last_index"] for group in groups) + 1000
    leader = ForgedLeader(believed, term, index, records)
    room = {"emptied": 1, "forged-proof": 1, "replaced": 0, "deleted": 0, "locked": 0}
    room["hidden"] = LIMIT - 1  # It comes back with the guesses that it had left.
    why = {
        "hidden": "ledger-full",
        "emptied": "ledger-full",
        "forged-proof": "ledger-full",
        "replaced": "not-current",
        "deleted": "not-current",
        "locked": "not-current",
    }
    for name, lie in lies.items():
        tries = [opaque.login_start(RIGHT).ke1 for _ in range(LIMIT)]
        leader.commit(
            *(Charge(ids[name], lie.era, opaque.attempt_id(ids[name], ke1)) for ke1 in tries)
        )
        for number, ke1 in enumerate(tries):
            ask = AttemptAsk(0, ids[name], lie.era, ke1)
            answers = believed.ask(HONEST, attempt_ask(ask.record_id, ask.era, ask.ke1))
            if number < room[name]:
                assert all(isinstance(each, AttemptShare) for each in answers.values()), answers
                continue
            refused_and_witnessed(attack, ask, answers)
            for node in HONEST:
                last = [line for line in lines(attack, node) if line["result"] == "refused"][-1]
                assert why[name] in last["reason"], (name, last)
    for node in HONEST:
        alarms = "\n".join(status(attack, node)["alarms"])
        for text in (
            "beyond the limit",
            "does not verify with the ledger",
            "before this account's",
        ):
            assert text in alarms, (node, alarms)
    leader.end()
    testimony = witness.read(attack.vault.witnesses)
    for name in lies:
        registration = attack.made[name].registration_id.hex()
        evaluated = set[str]().union(
            *(ids for (each, _), ids in testimony.evaluated().items() if each == registration)
        )
        assert len(evaluated) <= LIMIT, name


# ------------------------------------------------------------------ two data centers owned


@pytest.mark.gate
def test_the_secrets_of_three_seats_allow_an_offline_guess_and_those_of_two_do_not(
    attack: CompromisedVault, intruder: Intruder
) -> None:
    """Reads the disk and HSM of every node, so the vault cannot be used afterwards."""
    made, server = attack.made["open"], server_key(attack)
    intruder.close()
    attack.vault.kill(*HONEST)
    attack.over = True
    seats = {n: seat_state(attack.vault, n, [made.registration_id]) for n in attack.vault.ids}
    record = unb64(made.upload["record"])
    for state in seats.values():  # every seat knows the sealed data
        assert state["contents"][made.record_id.hex()]["record"] == record.hex()
    secret = {
        seat: {
            bytes.fromhex(group): two_seats.subset_scalar(bytes.fromhex(prf))
            for group, prf in state["prfs"][made.registration_id.hex()]
        }
        for seat, state in seats.items()
    }
    assert {len(sets) for sets in secret.values()} == {6}

    def known(owned: tuple[int, ...]) -> dict[bytes, int]:
        sets: dict[bytes, int] = {}
        for seat in owned:
            sets |= secret[seat]
        return sets

    for owned in combinations(secret, 2):
        assert len(known(owned)) == 9
        assert not two_seats.guess(known(owned), record, server, RIGHT), owned
    for owned in combinations(secret, 3):
        assert len(known(owned)) == 10
        assert two_seats.guess(known(owned), record, server, RIGHT), owned
        assert not two_seats.guess(known(owned), record, server, WRONG), owned
