"""Calls the archiver and the restorer without a `Backup`, with plain keyword arguments."""

from __future__ import annotations

import re
from dataclasses import fields

from quorumvault.backup import restore as restoring
from quorumvault.backup import show
from quorumvault.backup import verify as verifying
from quorumvault.backup.catalog import Known
from quorumvault.backup.create import DeviceState, make_backup
from quorumvault.backup.options import Controls, CreateOptions, RestoreOptions
from quorumvault.backup.selector import Selector
from quorumvault_cli.backup.advice import with_advice


def _take(kind, options, *first):
    """Make a dataclass from the options that name its fields, and remove those from `options`."""
    names = [each.name for each in fields(kind) if each.name in options]
    return kind(*first, **{name: options.pop(name) for name in names})


def _selection(*, own_series=None, known_generation=0, expected=(), **selector):
    return Selector(**selector), Known(own_series, known_generation, expected)


def create(storage, keys, sources, *, profile, device=None, **options):
    state, controls = _take(DeviceState, options, profile, device), _take(Controls, options)
    return make_backup(storage, keys, CreateOptions(sources, **options), state, controls)


def restore(storage, keys, target, *, only=(), missing=False, **options):
    controls = _take(Controls, options)
    more = {
        name: options.pop(name) for name in ("exclude", "partial", "from_older") & options.keys()
    }
    selector, known = _selection(**options)
    wanted = RestoreOptions(target, only, missing, selector, **more)
    return restoring.restore(storage, keys, wanted, known, controls)


def verify(storage, keys, **options):
    controls = _take(Controls, options)
    return verifying.verify(storage, keys, *_selection(**options), controls)


def contents(storage, keys, **options):
    return show.contents(storage, keys, *_selection(**options))


def summaries(storage, keys, *, own_series=None):
    return show.summaries(storage, keys, Known(own_series))


def select(catalog, **options):
    return catalog.select(*_selection(**options))


def advises(pattern):
    """Return a `check` for `pytest.raises` that searches the error and its command-line advice."""
    return lambda error: re.search(pattern, with_advice(error)) is not None
