"""Checks the hashes, order and signatures of audit lines, and finds missing lines. It does no I/O.

Lines of several nodes may be mixed, and a sink may have received a line more than once.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from cluster.transport.certificates import CertificateError
from node.audit import checkpoints
from node.audit.lines import DIRECTORY_NODE, FIRST_PREV, Line, hash_matches, parse_line
from quorumvault_admin.errors import InvalidInputError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cryptography import x509

Level = Literal["broken", "incomplete", "note"]
_BLOCK_LINES: Final = 64
_DIGEST_BYTES: Final = 16


class Finding(NamedTuple):
    """A problem or a remark about the trails, in one sentence."""

    level: Level
    text: str


class _Digests:
    """Maps line numbers to hashes. They are packed, because there may be millions of lines."""

    def __init__(self) -> None:
        self._blocks: dict[int, bytearray] = defaultdict(
            lambda: bytearray(_BLOCK_LINES * _DIGEST_BYTES)
        )

    def add(self, line: Line) -> Literal["new", "repeated", "different"]:
        block, slot = divmod(line.seq, _BLOCK_LINES)
        place = slice(slot * _DIGEST_BYTES, (slot + 1) * _DIGEST_BYTES)
        old, new = self._blocks[block][place], bytes.fromhex(line.hash)[:_DIGEST_BYTES]
        self._blocks[block][place] = new
        return "repeated" if old == new else "different" if any(old) else "new"


@dataclass
class Chain:
    """The lines read so far from one node's trail. Each restore of the vault starts a new trail."""

    first: Line
    last: Line
    signed: int = 0
    """The line number of the last valid checkpoint."""
    pruned: int = 0
    """The node has deleted its own copy of the lines up to this line number."""
    pruned_at: str = ""
    incarnation: int = 0
    through: list[int] = field(default_factory=list)
    """For each shard, the log index up to which the last checkpoint covers its events."""
    gaps: dict[int, list[tuple[int, int]]] = field(default_factory=lambda: defaultdict(list))
    digests: _Digests = field(default_factory=_Digests)
    file: str = ""
    """The file from which a line of this trail was last read."""
    holes: dict[int, str] = field(default_factory=dict)
    """Describes each range of lines that is missing, by its last line number."""
    unsigned_prunings: set[int] = field(default_factory=set)
    signed_prunings: set[int] = field(default_factory=set)
    """The last line number of each pruning that a valid checkpoint covers."""
    resumed: int = 0
    """The first line number after the last hole."""

    @property
    def name(self) -> str:
        """The trail's name in findings, such as `node 3`."""
        node = self.first.node
        return "the cluster directory" if node == DIRECTORY_NODE else f"node {node}"

    @property
    def start(self) -> int:
        """The line number from which the trail has no hole."""
        return self.resumed or self.first.seq

    def covered(self, shard: int) -> Iterator[tuple[int, int]]:
        """Yield each range of a shard's Raft log for which this audit trail has all events.

        A range (start, end) excludes `start` and includes `end`.
        """
        start, end = 0, self.through[shard] if 0 <= shard < len(self.through) else 0
        for after, index in sorted(self.gaps.get(shard, [])):
            yield start, min(after, end)
            start = max(start, index)
        yield start, end


class Verifier:
    """Checks the hashes, order and signatures of audit lines, and collects the findings.

    Call `add` with every line in the order of its file, and then call `finish`.
    """

    def __init__(self, authorities: Sequence[x509.Certificate]) -> None:
        self._authorities = authorities
        self._findings: list[Finding] = []
        self.chains: dict[tuple[str, int], Chain] = {}

    def add(self, place: str, data: bytes) -> None:
        """Check one line; `place` names it in findings, in the form FILE:NUMBER."""
        line = parse_line(data)
        if line is None:
            self._findings.append(Finding("incomplete", f"{place}: not a whole audit line"))
            return
        if (line.life, line.node) not in self.chains:
            before = Line(kind="", seq=line.seq - 1, hash=line.prev if line.seq > 1 else FIRST_PREV)
            self.chains[line.life, line.node] = Chain(line, before)
        chain = self.chains[line.life, line.node]
        file = place.rpartition(":")[0]
        if file != chain.file and line.seq < chain.first.seq and hash_matches(data):
            raise InvalidInputError(
                f"{file} has older lines of {chain.name} than {chain.file}: give the oldest first"
            )
        if line.seq > chain.last.seq + 1 and hash_matches(data):
            self._skip_to(chain, line, place)
        chain.file = file
        for level, text in self._check(chain, line, data):
            self._findings.append(Finding(level, f"{place}: {chain.name}: {text}"))

    def _skip_to(self, chain: Chain, line: Line, place: str) -> None:
        """Record that lines are missing before `line`, and continue the check from there.

        A later line may show that the missing lines were pruned.
        """
        self._findings += _unsigned_end(chain)  # No later signature covers the earlier lines.
        chain.holes[line.seq - 1] = f"{place}: {chain.name}: {_link_error(chain.last, line)}"
        chain.unsigned_prunings.clear()
        chain.last, chain.resumed = Line(kind="", seq=line.seq - 1, hash=line.prev), line.seq

    def _check(self, chain: Chain, line: Line, data: bytes) -> Iterator[Finding]:
        expected = chain.last.seq + 1
        if not hash_matches(data) or (line.node == DIRECTORY_NODE and line.kind != "command"):
            yield Finding("broken", f"line {line.seq} was altered: it does not match its hash")
            if line.seq == expected:
                chain.last = line
            return
        seen = chain.digests.add(line)
        if line.seq < expected and seen != "different":
            if seen == "new":
                yield Finding("broken", f"line {line.seq} is out of order")
            return
        if error := _link_error(chain.last, line):
            yield Finding("broken", error)
        chain.last = line
        yield from self._read(chain, line)

    def _read(self, chain: Chain, line: Line) -> Iterator[Finding]:
        match line.kind, line.details:
            case "checkpoint", _:
                try:
                    chain.through = checkpoints.verified(line, self._authorities).through
                except CertificateError as error:
                    yield Finding("broken", f"checkpoint {line.seq} is invalid: {error}")
                    return
                if chain.start > max(1, chain.signed):
                    for shard, index in enumerate(chain.through):
                        chain.gaps[shard].append((-1, index))
                chain.signed = line.seq
                chain.signed_prunings |= chain.unsigned_prunings
                chain.unsigned_prunings.clear()
            case "gap", _:
                chain.gaps[line.shard or 0].append((line.after or 0, line.index or 0))
            case "pruned", {"through": int(through)}:
                chain.pruned, chain.pruned_at = through, line.time
                chain.unsigned_prunings.add(through)
            case "trail-lost", {"reason": str(reason)}:
                yield Finding("note", f"it lost lines of its own copy at {line.time}: {reason}")
            case "started", {"incarnation": int(incarnation)}:
                if 0 < chain.incarnation < incarnation - 1:
                    text = f"before {line.time} it ran a release that keeps no audit trail"
                    yield Finding("note", text)
                chain.incarnation = incarnation

    def compare(self, chain: Chain, own: Sequence[Line]) -> None:
        """Check the end of a copied trail against the node's own trail.

        `own` has the node's lines, beginning at the number of the copy's last line.
        """
        last = chain.last
        if not own or (own[0].seq == last.seq and own[0].hash != last.hash):
            text = f"{chain.name}: the node's own trail does not have this line {last.seq}"
            self._findings.append(Finding("broken", text))
            return
        if own[0].seq == last.seq:
            chain.signed = last.seq
        later = [each for each in own if each.seq > last.seq and each.kind != "checkpoint"]
        if later:
            text = (
                f"{chain.name}: the copy ends at line {last.seq}, but the node wrote more from"
                f" {later[0].time} on: the copy is older than that, or its end was cut off"
            )
            self._findings.append(Finding("incomplete", text))

    def finish(self) -> list[Finding]:
        """Check the start, the end and the gaps of each trail, and return all findings."""
        found = list(self._findings)
        for chain in self.chains.values():
            first = chain.first.seq
            if first > 1 and chain.pruned:
                text = f"{chain.name} pruned its lines up to {chain.pruned} at {chain.pruned_at}"
                found.append(Finding("note", text))
            if first > chain.pruned + 1:
                text = f"{chain.name}: {_lines(chain.pruned + 1, first - 1)} missing at the start"
                found.append(Finding("incomplete", text))
            found += [
                Finding("incomplete", f"{text}, because the node pruned its trail")
                if through in chain.signed_prunings
                else Finding("broken", text)
                for through, text in chain.holes.items()
            ]
            found += _unsigned_end(chain)
            found += self._open_gaps(chain)
        return found

    def _open_gaps(self, chain: Chain) -> Iterator[Finding]:
        others = [each for each in self.chains.values() if each.first.life == chain.first.life]
        for shard, gaps in chain.gaps.items():
            ranges = sorted(each for other in others for each in other.covered(shard))
            for after, index in gaps:
                reached = after
                for start, end in ranges:
                    reached = max(reached, end) if start <= reached else reached
                if 0 <= reached < index:  # -1 stands for the time before the trail's first line.
                    yield Finding(
                        "note",
                        f"{chain.name} skipped log entries {reached + 1} to {index} of shard"
                        f" {shard}, and the other trails given here may lack their events too",
                    )


def _unsigned_end(chain: Chain) -> Iterator[Finding]:
    if chain.signed < chain.last.seq and chain.first.node != DIRECTORY_NODE:
        yield Finding(
            "incomplete",
            f"{chain.name}: {_lines(max(chain.start, chain.signed + 1), chain.last.seq)} not"
            " signed: the end was cut off, or the next checkpoint is not in this copy yet",
        )


def _link_error(last: Line, line: Line) -> str:
    if line.seq > last.seq + 1:
        return f"{_lines(last.seq + 1, line.seq - 1)} missing"
    if line.seq <= last.seq:
        restarted = line.kind in ("started", "trail-lost")
        cause = ": the node was started with an older copy of its data" if restarted else ""
        return f"there are two different lines {line.seq}{cause}"
    if line.prev != last.hash:
        return f"line {line.seq} does not continue line {last.seq}: one of them was replaced"
    return ""


def _lines(first: int, last: int) -> str:
    return f"line {first} is" if first == last else f"lines {first} to {last} are"
