"""`quorumvault audit` notices every change of an exported trail, and only changes."""

import gzip
import json
import os
from contextlib import closing
from itertools import permutations
from pathlib import Path

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from cluster.transport.certificates import create_authority
from node.audit.checkpoints import sign
from node.audit.database import Database
from node.audit.lines import FIRST_PREV, Line, decode_line, encode_line
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.errors import InvalidInputError
from quorumvault_cli.exits import Failure
from quorumvault_cli.program import app
from tests.support.cluster.table_cluster import CLUSTER_ID
from tests.support.node.audited import AUTHORITY, pair_of

RECORD = "ab" * 32
LOCKED = Line(kind="locked", id="0-0-7-0", record=RECORD, shard=0, index=7, position=0)
ACTS = [Line(kind="request", actor=name) for name in ("operator ada", "é\n\x1b[2J")]


def run(line):
    return CliRunner().invoke(app, ["audit", *line.split()], catch_exceptions=False)


def exported(folder, node=1, lines=(LOCKED, *ACTS), pair=None):
    pair = pair or pair_of(node)
    checkpoint = Line(kind="checkpoint", details={"cluster_id": str(CLUSTER_ID), "through": [9]})
    Path(folder).mkdir()
    with closing(Database(Path(folder, "audit"), "life", node, bytes(32))) as database:
        database.append([Line(kind="started", actor=folder), *lines])
        database.append([checkpoint], lambda line: sign(line, pair.cert_pem, pair.key_pem))
    return run(f"export --data-dir {folder}").stdout.splitlines()


@pytest.fixture
def rows(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("ca.pem").write_bytes(AUTHORITY.cert_pem)
    return exported("data")


def verify(rows, encoding="utf-8"):
    Path("trail").write_text("\n".join(rows), encoding)
    return run("verify trail --ca ca.pem")


def rehashed(rows):
    prev = FIRST_PREV
    for seq, row in enumerate(rows, 1):
        data, prev = encode_line(replace(decode_line(row), seq=seq, prev=prev))
        yield data.decode()


def altered(rows):
    return [row.replace("operator ada", "operator bob") for row in rows]


@pytest.mark.parametrize(
    ("change", "code", "words"),
    [
        (lambda r: r[:3] + r[1:], 0, "intact"),
        (lambda r: r[:2] + r[3:], 8, "trail:3: node 1: line 3 is missing"),
        (altered, 8, "trail:3: node 1: line 3 was altered"),
        (lambda r: [r[0], r[2], r[1], *r[3:]], 8, "line 2 is out of order"),
        (lambda r: [*rehashed(altered(r[:3])), *r[3:]], 8, "line 4 does not continue line 3"),
        (lambda r: rehashed(r[:2] + r[3:]), 8, "checkpoint 4 is invalid: its signature"),
        (lambda _: exported("x", pair=pair_of(2)), 8, "not that of node 1"),
        (lambda _: exported("x", pair=pair_of(1, create_authority("audit"))), 8, "no trusted"),
        (lambda r: r + exported("x"), 8, "started with an older copy"),
        (lambda r: r[:-2], 9, "lines 1 to 3 are not signed"),
        (lambda r: r[2:], 9, "lines 1 to 2 are missing at the start"),
        (
            lambda _: exported("x", 1, [Line(kind="pruned", details={"through": 1})])[1:],
            0,
            "intact",
        ),
        (lambda r: [*r, r[0][:50]], 9, "trail:6: not a whole audit line"),
    ],
)
def test_verify_reports_how_a_trail_was_changed(rows, change, code, words):
    result = verify(change(rows))
    assert words in result.stdout
    assert result.exit_code == code


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize(
    ("split", "code", "words"),
    [
        (lambda r: [r[:5], r[7:]], 9, "lines 6 to 7 are missing, because the node pruned"),
        (lambda r: [r[:4], r[7:]], 9, "lines 1 to 4 are not signed"),
        (lambda r: [r[7:]], 0, "intact"),
        (lambda r: [r[:7], r[7:]], 0, "intact"),
        (lambda r: [r[:5], r[8:]], 8, "lines 6 to 8 are missing"),
        (lambda r: [r[:5], r[7:-1]], 8, "lines 6 to 7 are missing"),
        (lambda r: [r[:5] + r[7:]], 9, "lines 6 to 7 are missing, because the node pruned"),
        (lambda r: [r[7:], r[:5]], 9, "lines 6 to 7 are missing, because the node pruned"),
        (lambda r: [r[:5] + r[7:-1]], 8, "lines 6 to 7 are missing"),
        (lambda r: [r[:5] + r[6:]], 8, "line 6 is missing"),
        (lambda r: [r[:2] + r[3:5], r[7:]], 8, "line 3 is missing"),
        (lambda r: [altered(r[:5]), r[7:]], 8, "line 3 was altered"),
        (lambda r: [r[:5], altered(r[7:])], 8, "line 8 was altered"),
        (lambda r: [r[:5], r[7:8] + r[9:]], 8, "line 9 is missing"),
    ],
)
def test_only_a_signed_pruning_explains_a_gap(split, code, words):
    pair = pair_of(1)
    checkpoint = Line(kind="checkpoint", details={"cluster_id": str(CLUSTER_ID), "through": [9]})
    with closing(Database(Path("data/audit"), "life", 1, bytes(32))) as database:
        database.append([*ACTS, *ACTS, Line(kind="pruned", details={"through": 7})])
        database.append([checkpoint], lambda line: sign(line, pair.cert_pem, pair.key_pem))
    parts = split(run("export --data-dir data").stdout.splitlines())
    files = {f"part-{number}": part for number, part in enumerate(parts)}
    for name, part in files.items():
        Path(name).write_text("\n".join(part))
    result = run(f"verify {' '.join(files)} --ca ca.pem")
    assert (result.exit_code, words in result.stdout) == (code, True), result.stdout


@pytest.mark.parametrize(
    ("change", "code"), [(list, 0), (altered, 8), (lambda r: r[:2] + r[3:], 8)]
)
def test_rotated_files_of_several_nodes_are_judged_alike_in_any_order(rows, change, code):
    one, two = change(rows), exported("two", 2)
    Path("log").write_text("")
    Path("log.1").write_text("\n".join(two[1:] + one[3:]))
    Path("log.2").write_text("\n".join(one[1:3]))
    Path("log.3.gz").write_bytes(gzip.compress("\n".join(one[:1] + two[:2]).encode()))
    for names in permutations(("log.1", "log.2", "log.3.gz")):
        result = run(f"verify log {' '.join(names)} --ca ca.pem")
        assert result.exit_code == code, (names, result.stdout)


def test_a_pipe_cannot_be_sorted_so_a_wrong_order_is_refused(rows):
    Path("new").write_text("\n".join(rows[2:]))
    reader, writer = os.pipe()
    with os.fdopen(writer, "w") as pipe:
        pipe.write("\n".join(rows[:2]))
    with os.fdopen(reader), pytest.raises(Failure, match="give the oldest first") as refused:
        run(f"verify new /dev/fd/{reader} --ca ca.pem")
    assert refused.value.exit_code == 2


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize("command", ["verify --ca ca.pem", "show", "show --count"])
@pytest.mark.parametrize(
    "content",
    [b"", b"x\n", b"{}\n" * 100_000, gzip.compress(b"x\n" * 99), b"\x1f\x8bx", b"\0" * 99_999],
    ids=["empty", "short", "long", "gzip", "damaged gzip", "zeros"],
)
def test_a_file_that_is_no_trail_is_refused_in_one_line(command, content):
    Path("other").write_bytes(content)
    result = CliRunner().invoke(app, ["audit", *command.split(), "other"])
    assert (result.exception.exit_code, result.output) == (2, "")


def test_a_compressed_file_that_was_cut_off_is_refused(rows):
    Path("trail.gz").write_bytes(gzip.compress("\n".join(rows).encode())[:-30])
    with pytest.raises(Failure, match="ended before"):
        run("show trail.gz")


def test_only_the_first_foreign_lines_in_a_trail_are_named(rows):
    result = verify(["x", *rows, *["x"] * 1999])
    assert (result.exit_code, result.stdout.count("not a whole audit line")) == (9, 21)
    assert "trail, 1,980 more" in result.stdout
    assert run("show trail").stderr.count("\n") == 21


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_encodings_and_syslog_headers_change_nothing(rows, encoding):
    assert verify([f"Dec 25 host qv: {row} \r\n" for row in rows], encoding).exit_code == 0


def test_a_gap_is_reported_unless_another_trail_fills_it(rows):
    behind = exported("six", 6, [Line(kind="gap", shard=0, after=1, index=8)])
    assert "node 6 skipped log entries 2 to 8 of shard 0" in verify(behind).stdout
    assert "skipped" not in verify(behind + rows).stdout


def test_show_lists_each_event_once_without_control_characters(rows):
    verify(rows + exported("two", 2) + rows)
    shown = run("show trail").stdout
    assert (shown.count("locked"), shown.count("request"), shown.count("\n")) == (1, 4, 7)
    assert "é ?[2J" in shown
    assert run(f"show trail --account {RECORD.upper()}").stdout.endswith(f"record {RECORD}\n")


def event(index, kind, at, **asker):
    return replace(
        LOCKED, kind=kind, id=f"0-0-{index}-0", index=index, at=at, details=asker or None
    )


def history(trails, options=""):
    rows = (row for node, lines in trails.items() for row in exported(f"n{node}", node, lines))
    Path("trail").write_text("\n".join(rows))
    return run(f"show trail --account {RECORD} {options}")


@pytest.mark.usefixtures("rows")
def test_a_history_is_in_log_order_with_each_event_once_and_who_asked():
    """The clock of node 4, which took the deletion, is behind."""
    taken, deleted = event(3, "key-released", "12:00"), event(4, "deleted", "11:00")
    trails = {node: [event(2, "registered", "10:00"), taken, deleted] for node in range(1, 6)}
    trails[2][1] = replace(taken, details={"issuer": "app\n\x1b[2J", "token_digest": "01"})
    trails[4][2] = replace(deleted, details={"issuer": "backend"})
    result = history(trails)
    assert [row.replace(f" record {RECORD}", "") for row in result.stdout.splitlines()] == [
        "10:00  registered   ; caller unknown",
        "12:00  key-released ; asked at node 2: issuer=app ?[2J token_digest=01",
        "11:00  deleted      ; asked at node 4: issuer=backend",
    ]
    assert (result.stderr, result.exit_code) == ("", 0)


WHOLE = dict.fromkeys(range(1, 6), (LOCKED,))


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize(
    ("trails", "options", "words"),
    [
        (WHOLE, "--kind deleted", "no event matches"),
        ({1: [LOCKED], 3: [LOCKED]}, "", "some nodes are missing (nodes read: 1, 3)"),
        (WHOLE | {6: []}, "", "the trail of node 6 begins only at 2"),
        (WHOLE | {2: [Line(kind="trail-lost")]}, "", "node 2 may lack events"),
        (WHOLE | {2: [Line(kind="gap", shard=0, after=1, index=8)]}, "", "node 2 may lack events"),
        (WHOLE | {2: [Line(kind="gap", shard=1, after=1, index=8)]}, "", ""),
        (WHOLE | {2: [event(6, "deleted", "1")]}, "--last 1", "--last 0 shows all"),
        (WHOLE | {n: [event(6, "deleted", "1", issuer=str(n))] for n in (1, 2)}, "", "--node 2"),
    ],
)
def test_a_history_says_what_it_may_lack(trails, options, words):
    said = history(trails, options).stderr
    assert words in said
    assert said.count("\n") == bool(words)


ASKED = {"issuer": "app", "token_digest": "01", "signed_in": "9:00", "request_id": "call.1"}


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize("field", ASKED)
def test_two_nodes_may_name_one_caller_but_not_two(field):
    """In 0.10.0, all nodes that proposed a command in the same millisecond named its caller."""
    claims = {1: ASKED, 2: ASKED | {field: "other"}}
    result = history(WHOLE | {n: [event(6, "replaced", "1", **x)] for n, x in claims.items()})
    assert ("node 2 names another caller than node 1" in result.stderr) == (field != "request_id")
    assert result.stdout.count("replaced") == 1


@pytest.mark.usefixtures("rows")
def test_a_count_has_each_event_once_under_the_issuer_that_any_node_names():
    issuers = [(None, "app"), ("app", None), ("app", "app"), (None, None), ("app", "job", "app")]
    trails = {node: [] for node in range(1, 6)}
    for index, named in enumerate(issuers, 1):
        for node, issuer in enumerate(named, 1):
            line = event(index, "deleted", "1", **({"issuer": issuer} if issuer else {}))
            trails[node].append(replace(line, tenant="shop"))
    assert history(trails, "--count --last 1").stdout.splitlines() == [
        "count  kind     tenant  issuer",
        "    3  deleted  shop    app",
        "    1  deleted  shop    (the nodes name different issuers)",
        "    1  deleted  shop    -",
    ]
    first = run("show trail --count -o json").stdout.splitlines()[0]
    assert json.loads(first) == {"count": 5, "kind": "started", "tenant": None, "issuer": None}


@pytest.mark.usefixtures("rows")
def test_since_leaves_out_earlier_events_and_the_doubts_about_them():
    events = [event(n, "deleted", f"299{n}-01-01T00:00:00.000Z") for n in (1, 2, 3)]
    trails = dict.fromkeys((1, 2, 3, 4, 6), (Line(kind="trail-lost"), *events))
    result = history(trails, "--since 2992-01-01T01:00+01:00")
    assert ([row[:4] for row in result.stdout.splitlines()], result.stderr) == (
        ["2992", "2993"],
        "",
    )


def test_a_history_points_to_the_files_from_before_a_restore_and_puts_them_first(rows):
    verify(rows)
    with closing(Database(Path("audit"), "second life", 1, bytes(32))) as database:
        database.append([Line(kind="started", details={"epoch": 358})])
        database.append([replace(event(2, "deleted", "1"), id="358-0-2-0")])
    Path("restored").write_text(run("export --data-dir .").stdout)
    said = run(f"show restored --account {'cd' * 32}").stderr
    assert "the vault was restored at 2" in said
    shown = run(f"show restored trail --account {RECORD}").stdout
    assert [row.split()[1] for row in shown.splitlines()] == ["locked", "deleted"]


def test_a_history_says_that_a_pruned_trail_begins_later(rows):
    Path("trail").write_text("\n".join(rows[2:]))
    assert "node 1 begins only at" in run(f"show trail --account {'cd' * 16}").stderr


@pytest.mark.usefixtures("rows")
def test_the_last_lines_are_the_same_if_others_are_dropped_on_the_way(monkeypatch):
    monkeypatch.setattr("quorumvault_admin.audit.merge.SPARE_LINES", 1)
    events = [event(index, "deleted", str(index)) for index in range(1, 9)]
    shown = history({1: events, 2: events}, "--last 2").stdout
    assert [row[0] for row in shown.splitlines()] == ["7", "8"]


@pytest.mark.usefixtures("rows")
def test_commands_on_the_cluster_directory_are_audited_in_a_hash_chain():
    for name in ("ada", "bob"):
        record_command(Path(), "certs issue", holder=f"operator {name}")
    assert run("verify audit.jsonl --ca ca.pem").exit_code == 0
    assert verify(altered(Path("audit.jsonl").read_text().splitlines())).exit_code == 8
    with pytest.raises(InvalidInputError, match="'certs issue' was not done"):
        record_command(Path("ca.pem"), "certs issue")


@pytest.mark.usefixtures("rows")
@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("verify ca.pem --ca ca.pem", "no audit line was found"),
        ("verify ca.pem", "give --ca"),
        ("show nothing", "nothing cannot be read"),
        ("show ca.pem --since yesterday", "--since 'yesterday': give a day"),
        ("show ca.pem --kind lock", "'lock' is unknown"),
        *((f"show ca.pem --account {x}", "record status") for x in ("xenia", "ab", "a" * 48)),
        ("export --data-dir .", "give the data_dir of a node"),
    ],
)
def test_bad_input_is_named(line, words):
    with pytest.raises(Failure, match=words):
        run(line)
