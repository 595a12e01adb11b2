"""What the example of a tenant's server tells a user."""

import runpy
from types import SimpleNamespace

from quorumvault_engines.events import Event, EventData
from tests.support import ROOT


def test_a_deletion_that_claims_a_move_still_warns_the_user(tmp_path, capsys):
    event = Event("id", "account.deleted", "", EventData("demo", "hash", reason="moved"))
    page = SimpleNamespace(events=[event], cursor="next", more=False)
    catch_up = runpy.run_path(str(ROOT / "docs/examples/watch_events.py"))["catch_up"]
    catch_up(SimpleNamespace(read=lambda _: page), {"hash": "alice"}, tmp_path / "cursor")
    said = capsys.readouterr().out
    assert "has moved" in said
    assert "may have deleted it" in said
