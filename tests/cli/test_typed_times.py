"""Every option reads the same spellings of a time, and every message rounds in the same way."""

from __future__ import annotations

import string
import time
from contextlib import suppress
from datetime import UTC, datetime

import pytest
import typer

from quorumvault.storage.drive.settings import is_confidential
from quorumvault_admin.clock import describe_offset
from quorumvault_cli import audit, vault_restore
from quorumvault_cli.backup.options import select
from quorumvault_cli.cluster.status_table import short_duration
from quorumvault_cli.exits import Failure
from quorumvault_engines.inputs.times import parse_time
from quorumvault_engines.text import duration, period

OPTIONS = {
    "--before": lambda text: audit._moment("--before", text),
    "--ended-until": lambda text: datetime.fromtimestamp(vault_restore._unix_time(text), UTC),
    "--at": lambda text: select(None, text, None).at,
}
REFUSED = "refused"


@pytest.fixture
def two_hours_east():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EET-2")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("two_hours_east")
@pytest.mark.parametrize(
    ("text", "in_utc"),
    [
        ("2026-12-24T18:30:05Z", ("18:30:05",) * 3),
        ("2026-12-24 18:30:05 UTC", ("18:30:05",) * 3),
        (" 2026-12-24 18:30:05 UTC\r\n", ("18:30:05",) * 3),
        ("2026-12-24T18:30:05.250Z", ("18:30:05",) * 3),
        ("20261224T183005Z", ("18:30:05",) * 3),
        ("2026-W52-4T18:30:05Z", ("18:30:05",) * 3),
        ("2026-12-24-18:30:05Z", ("18:30:05",) * 3),
        ("2026-12-24T19:30:05+0100", ("18:30:05",) * 3),
        ("2026-12-24 13:30-05:00", ("18:30:00", "18:30:00", "18:30:59")),
        ("2026-12-24 19:30:05 +0100", ("18:30:05",) * 3),
        ("2026-12-24 13:30-05", ("18:30:00", "18:30:00", "18:30:59")),
        ("2026-12-24T13-05:00", ("18:00:00", "18:00:00", "18:59:59")),
        ("2026-12-24T19+01", ("18:00:00", "18:00:00", "18:59:59")),
        ("2026-12-24T18Z", ("18:00:00", "18:00:00", "18:59:59")),
        ("2026-12-24 18:30:05", (REFUSED, REFUSED, "16:30:05")),
        ("2026-12-24 18:30", (REFUSED, REFUSED, "16:30:59")),
        ("2026-12-24", ("00:00:00", REFUSED, "21:59:59")),
        ("2026-12-24 UTC", ("00:00:00", REFUSED, "23:59:59")),
        *(
            (text, (REFUSED,) * 3)
            for text in ("", "yesterday", "24.12.2026", "2026-02-30", "2026-12-24+01:00")
        ),
    ],
)
def test_each_option_has_its_own_rule_only_for_what_is_missing(text, in_utc):
    for (option, read), wanted in zip(OPTIONS.items(), in_utc, strict=True):
        if wanted == REFUSED:
            with pytest.raises((Failure, typer.BadParameter), match=f"{option} .*: give .*such as"):
                read(text)
        else:
            assert f"{read(text).astimezone(UTC):%F %T}" == f"2026-12-24 {wanted}", option


@pytest.mark.parametrize("zone", ["", "Z", "+00:00"])
@pytest.mark.parametrize(
    ("form", "second"), [("18{0}15", 0), ("18{0}15{0}05", 5), ("18:15{0}05", 5)]
)
def test_a_time_with_another_separator_is_refused_or_read_as_it_was_meant(form, second, zone):
    meant = datetime(2026, 12, 24, 18, 15, second, tzinfo=UTC)
    for separator in ("", " ", *string.punctuation, *string.ascii_letters):
        text = f"2026-12-24 {form.format(separator)}{zone}"
        if separator == "+" or text.endswith(":15-05"):  # These are zones.
            continue
        with suppress(ValueError):
            start = parse_time(text).start
            assert start.replace(tzinfo=start.tzinfo or UTC) == meant, text


def test_digits_alone_are_the_number_of_a_backup():
    assert select(None, "20261224", None).generation == 20261224


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(-0.2, "0 s"), (119, "119 s"), (5400, "90 min"), (13_500, "4 h"), (-172_800, "-2 d")],
)
def test_a_duration_has_the_largest_unit_that_fits_twice(seconds, text):
    assert duration(seconds) == text


def test_a_column_and_a_sentence_round_alike_and_a_period_is_exact():
    assert (short_duration(13_500_000), describe_offset(-13_500)) == ("4h", "4 hours behind")
    assert [*map(period, (13_500, 86_400, 61))] == ["225 min", "24 h", "61 s"]


@pytest.mark.parametrize(
    ("host", "is_here"),
    [
        *((host, True) for host in ("localhost", "127.0.0.9", "[::1]", "[0:0:0:0:0:0:0:1]")),
        *((host, False) for host in ("127.0.0.999", "127.1", "127.0.0.1.example", "10.0.0.1")),
    ],
)
def test_a_secret_travels_unencrypted_only_to_a_loopback_address(host, is_here):
    assert is_confidential(f"http://{host}/") == is_here
