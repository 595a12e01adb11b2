"""The table of `make bench`: each figure over the rounds."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from chaos.bench.report import Range, ratio
from tools.bench import overload
from tools.bench.local_vault import VaultRun
from tools.bench.peers import PeerRun

AnyRun = VaultRun | PeerRun
Results = Mapping[str, Sequence[AnyRun]]
"""The runs by `system` or `system.name`, such as `logins.recover`."""


class Figure(NamedTuple):
    """A field of some runs, or its ratio to another in the same round."""

    title: str
    of: tuple[str, str]
    over: tuple[str, str] | None = None
    scale: float = 1


CPU, RATE, CEILING = "node_cpu_ms_per_login", "logins_per_second", "busiest_thread_ceiling"
COMMITS, MEMBER_CPU = "commits_per_second", "member_cpu_ms_per_commit"
RECOVER, REGISTER = "logins.recover", "logins.register"


def _cost(what: str, runs: str) -> Iterator[Figure]:
    for title, key in (
        ("nodes' CPU (ms)", "cpu_ms"),
        ("frames", "frames"),
        ("commits", "commits"),
        ("host turns", "turns"),
        ("wake-ups", "wake_ups"),
    ):
        yield Figure(f"{what}: {title}", (runs, key))


def _of_a_new_device(call: str, runs: str) -> Iterator[Figure]:
    yield from _cost(call, f"{runs}_alone")
    for title, key in (
        ("requests", "requests"),
        ("connections", "connections"),
        ("TLS handshakes", "handshakes"),
        ("nodes' CPU if calls overlap (ms)", "node_cpu_ms_without_idle"),
        ("calls/s, SDK on the same cores", "calls_per_second"),
    ):
        yield Figure(f"{call}: {title}", (runs, key))


OWN: Final = (
    *_of_a_new_device("recovery on a new device", RECOVER),
    *_of_a_new_device("first registration", REGISTER),
    Figure("warm login: nodes' CPU (ms)", ("logins", CPU)),
    Figure("warm login: logins/s, client on the same cores", ("logins", RATE)),
    *_cost("an idle second", "logins.idle"),
    Figure("failover (s)", ("logins.failover", "median_s")),
)
"""The figures of one build, which are also compared with those of another."""
RATIOS: Final = (
    *(
        figure
        for part, name in (("userpass", "userpass"), ("approle", "AppRole"))
        for figure in (
            Figure(
                f"recovery against HashiCorp Vault's {name}, both on new connections: servers' CPU",
                (RECOVER, "node_cpu_ms"),
                (f"{part}.new_connections", MEMBER_CPU),
            ),
            Figure(
                f"warm logins/s against HashiCorp Vault's {name}", ("logins", RATE), (part, COMMITS)
            ),
        )
    ),
    Figure("commands/s (two a warm login) against etcd", ("logins", RATE), ("etcd", COMMITS), 2),
    Figure(
        "4 workers against 1: nodes' CPU for a recovery",
        ("workers.recover", "node_cpu_ms_without_idle"),
        (RECOVER, "node_cpu_ms_without_idle"),
    ),
    Figure(
        "4 workers against 1: ceiling of the busiest thread",
        ("workers", CEILING),
        ("logins", CEILING),
    ),
    Figure("16 shards against 2: nodes' CPU for a warm login", ("logins", CPU), ("shards", CPU)),
)


def tables(results: Results) -> str:
    """Markdown tables of the figures whose parts were run, each as its median and range."""
    own = [["figure", "this build"]]
    if "other" in results:
        own[0] += ["the other build", "this against the other"]
    for figure in (each for each in OWN if each.of[0] in results):
        own.append([figure.title, _cell(figure, results)])
        if "other" in results:
            theirs = figure.of[0].replace("logins", "other"), figure.of[1]
            own[-1].append(_cell(figure._replace(of=theirs), results))
            own[-1].append(_cell(figure._replace(over=theirs), results))
    ratios = [["comparison", "ratio"]] + [
        [figure.title, _cell(figure, results)]
        for figure in RATIOS
        if all(name in results for name, _ in _sources(figure))
    ]
    overloads = overload.rows(
        run for runs in results.values() for run in runs if isinstance(run, overload.OverloadRun)
    )
    return "\n\n".join(overload.markdown(rows) for rows in (own, ratios, overloads) if rows[1:])


def _sources(figure: Figure) -> list[tuple[str, str]]:
    return [figure.of, figure.over] if figure.over else [figure.of]


def _cell(figure: Figure, results: Results) -> str:
    sources = [(results.get(name, ()), key) for name, key in _sources(figure)]
    values, *base = ([getattr(run, key) for run in runs] for runs, key in sources)
    if base:
        values = [ratio(a, b, figure.scale) for a, b in zip(values, base[0], strict=False)]
    if (found := Range.of(values)) is None:
        return "not measured"
    text = f"{found.median:g}"
    if found.min != found.max:
        text += f" ({found.min:g} to {found.max:g})"
    is_valid = not any(run.invalid_because for runs, _ in sources for run in runs)
    return text if is_valid else f"{text}, invalid"
