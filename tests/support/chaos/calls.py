"""Whole calls in a simulated vault, with the requests that the SDKs send."""

from functools import partial

import msgspec

from chaos.sim import CLUSTER, MS, Account, World
from chaos.sim.account import contents, element
from chaos.sim.api import SimApi, caller_of, received
from chaos.sim.invariants import Invariants
from chaos.sim.reference import Reference
from chaos.sim.shares import ShareLog
from chaos.sim.trace import Trace
from node.api import proofs, registrations
from node.api.attempts import Attempt
from quorumvault_engines import api as messages
from quorumvault_engines._engines import ed25519_sign
from quorumvault_engines.identifiers import activation_message


def fail(text):
    raise AssertionError(text)


class Vault(World):
    """Five nodes that serve the client API, on a LAN unless `one_way_ms` is replaced."""

    def __init__(self, seed=1, *, shards=16, **world):
        super().__init__(seed, shards=shards, limit=10, disk_ms=2, **world)
        reference = Reference(self, self.members.rules, fail)
        invariants = Invariants(self, reference, Trace(self), fail)
        self.api = SimApi(self, invariants, reference, ShareLog(reference, 10, fail), fail)
        self.api.latency_ns = lambda: 0
        self.client_ms = lambda _node: 1
        self.one_way_ms = lambda _a, _b: 0.5

    def _draw_delay(self, a, b):
        return int(self.one_way_ms(a, b) * MS)

    def start(self):
        """Start the nodes at different moments of a heartbeat period, and let them settle."""
        for node in self.nodes.values():
            node.start()
            self.run(0.2 * self.random.random())
        self.until(self.led)
        self.run(3)
        return self

    def account(self, name, shard):
        account = Account(str(name), shard, self.shards)
        account.request = element("request", name)
        return account

    def ask(self, account, *requests):
        """Send (node, handler, *arguments) requests at once; returns the answers' bodies."""
        replies = {}

        def send(place, node, handler, *arguments):
            def done(reply):
                self.at(int(self.client_ms(node) * MS), partial(replies.setdefault, place, reply))

            caller, body = caller_of(account.record_id), received(arguments[-1])
            given = caller, *arguments[:-1], body
            self.api.ask(node, account.record_id, body, lambda at: handler(at, *given), done)

        for place, request in enumerate(requests):
            self.at(int(self.client_ms(request[0]) * MS), partial(send, place, *request))
        self.until(lambda: len(replies) == len(requests), 30)
        assert all(reply.ok for reply in replies.values()), replies
        return [replies[place].body for place in range(len(requests))]

    def begin_registration(self, account, nodes):
        """Start at these nodes; returns the id, the PUT's body and the signature."""
        proof_key = messages.ProofKey(account.proof_key)
        start = messages.RegistrationStartBody(account.request, proof_key)
        era = self.ask(account, *[(node, registrations.start, start) for node in nodes])[0]["era"]
        made, registration = contents(account.seed), account.registration(era)
        body = messages.RegistrationBody(
            account.request,
            proof_key,
            era,
            messages.Record(made.record),
            messages.ProofBox(made.proof_box),
            messages.WrappedKey(made.wrapped_key),
        )
        message = activation_message(CLUSTER, registration)
        return registration, body, messages.Signature(ed25519_sign(account.proof_seed, message))

    def register(self, account, nodes):
        """A first registration at three nodes."""
        registration, body, signature = self.begin_registration(account, nodes)
        signed = partial(msgspec.structs.replace, body, signature=signature)
        put = [(x, registrations.put, registration, signed(confirm=x != nodes[0])) for x in nodes]
        assert [answer["state"] for answer in self.ask(account, *put)] == ["active"] * 3

    def attempt(self, account, node, number=1, *, verify=False):
        sent_ns = self.nodes[node].clock.monotonic_ns()

        async def handler(context, caller, body):
            return await Attempt(context, caller, body, sent_ns).answer()

        self.api.reference.record_sent(account.attempt(number))
        body = messages.AttemptBody(account.ke1(number), verify=verify)
        return self.ask(account, (node, handler, body))[0]

    def recover(self, account, node, number=1):
        """An attempt and its proof."""
        era = self.attempt(account, node, number)["era"]
        self.api.shares.record_proof(account.registration(0), era)
        signature = messages.Signature(account.prove(number, era).signature)
        body = messages.ProofBody(account.ke1(number), era, signature)
        self.ask(account, (node, proofs.prove, account.attempt(number), body))

    def counts(self):
        """The frames, commits and turns so far, of all nodes."""
        counters = [node.host.status().counters for node in self.alive]
        return self.frames, sum(x.batches for x in counters), sum(x.turns for x in counters)
