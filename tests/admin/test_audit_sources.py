"""The commands read a node's trail correctly while it changes, and distrust its answers."""

from contextlib import closing
from urllib.parse import parse_qsl, urlsplit

import msgspec
import pytest

from node.audit.database import Database
from node.audit.lines import Line, decode_line
from node.audit.search import Page
from quorumvault_admin.audit import sources
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import AdminError
from tests.support.admin.admin_servers import AdminServers
from tests.support.deploy.site_folders import command

pytestmark = pytest.mark.slow


def query_of(call):
    return dict(parse_qsl(urlsplit(call).query))


@pytest.fixture
def trail(tmp_path):
    with closing(Database(tmp_path / "audit", "life", 1, bytes(32))) as opened:
        opened.append([Line(kind="request")] * 100)
        yield opened


@pytest.fixture
def servers(tmp_path, trail):
    def read(call, _):
        return 200, b"\n".join(data for _, data in trail.read(int(query_of(call)["after"]), 5))

    def sign(*_):
        return 200, {"seq": trail.append([Line(kind="checkpoint")])}

    with closing(AdminServers(tmp_path)) as running:
        running.set("GET /v1/audit", read, 1)
        running.set("POST /v1/audit/checkpoint", sign, 1)
        yield running


def export(servers, warnings):
    client = AdminClient.from_connection(servers.connection_file())
    return map(decode_line, sources.read_node(client, 1, 0, warnings.append))


def test_an_export_that_pruning_overtakes_includes_the_record_of_that_pruning(servers, trail):
    lines = export(servers, warnings := [])
    next(lines)
    trail.prune()
    *_, pruned, signed = lines
    assert (pruned.details, signed.kind) == ({"through": 11}, "checkpoint")
    assert [text.partition(") ")[2] for text in warnings] == ["no longer has lines 6 to 11"]


def test_an_export_that_cannot_catch_up_with_pruning_ends(servers, trail):
    def read_slowly():
        for _ in export(servers, []):
            trail.append([Line(kind="request")] * 10)
            trail.prune()

    with pytest.raises(AdminError, match="faster than it is read"):
        read_slowly()


def show(servers, *options):
    return command("audit", "show", "--connection", servers.connection_file(), "--node=1", *options)


def test_the_last_events_are_found_although_older_ones_were_written_after_them(servers):
    def line(seq, time, at):
        return Line(kind="locked", seq=seq, id=str(seq), record="ab", time=time, at=at)

    pages = {
        "0": Page([line(9, "50", "41"), line(8, "50", "42")], before=8),
        "8": Page([line(7, "50", "49"), line(6, "30", "29")], before=6),
    }

    def search(call, _):
        return 200, msgspec.json.encode(pages[query_of(call).get("before", "0")])

    servers.set("GET /v1/audit/search", search)
    assert show(servers, "--last=1") == (0, "49  locked        record ab\n")


@pytest.mark.parametrize(
    ("answer", "fails", "words"),
    [
        (b"[]", True, "bad JSON"),
        ({"before": 7}, True, "no progress"),
        ({"problem": "damaged\x1b[2J"}, False, "): damaged [2J"),
    ],
)
def test_a_node_that_cannot_search_properly_is_named(servers, answer, fails, words):
    servers.set("GET /v1/audit/search", (200, answer))
    code, said = show(servers)
    assert (bool(code), words in said) == (fails, True), said
