"""Runs each mutant against the tests that reach its statement. Arguments select files by name.

A mutant exists only in the memory of a forked process, so no interruption can leave one on disk.
"""

import __future__

import gc
import importlib
import inspect
import os
import signal
import sys
import time
import tomllib
import traceback
from dataclasses import replace
from functools import reduce
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol
from coverage import Coverage
from hypothesis import Phase, settings

from tools.mutation.mutants import Mutant, mutants_of

PLAN = Path(__file__).with_name("plan.toml")
OPTIONS = "-qq", "-m", "fast", "--assert=plain", "--tb=no", "--timeout=0", "-p", "no:cacheprovider"
HANG_S = 5
"""A test hangs if it takes this much longer than ten times its usual time."""


def own_time() -> float:
    """A clock that stops while this process waits for a processor."""
    return time.monotonic() - int(Path("/proc/self/schedstat").read_text().split()[1]) / 1e9


def passes(test: pytest.Item) -> bool:
    vars(test)["repr_failure"] = str  # a traceback takes longer to format than most tests to run
    return not any(report.failed for report in runtestprotocol(test, log=False))


class Trial:
    """A plugin that replaces pytest's loop, so that the tests of a file are collected only once."""

    def __init__(self, path: str, wording: list[str]) -> None:
        self.path = path
        self.mutants = list(mutants_of(Path(path).read_text(encoding="utf-8"), wording))
        self.survivors: dict[str, int] = {}
        self.seconds: dict[pytest.Item, float] = {}
        self._confirmed: set[tuple[str, pytest.Item]] = set()

    def pytest_configure(self) -> None:
        phases = Phase.explicit, Phase.generate
        settings.register_profile("mutation", settings(), derandomize=True, phases=phases)
        settings.load_profile("mutation")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            pytest.exit(f"the tests of {self.path} cannot be collected", 1)
        reached = self._measure(session.items)
        tests = sorted(self.seconds, key=self.seconds.__getitem__)
        gc.freeze()  # a collection would make each forked process copy all memory
        if failed := self.killer(None, tests):
            pytest.exit(f"{failed.nodeid} fails without a mutant", 1)
        for mutant in self.mutants:
            names = {name for line in mutant.lines for name in reached.get(line, ())}
            if killer := self.killer(mutant, [each for each in tests if each.nodeid in names]):
                self._confirm(mutant, killer)
                # This test may catch the next mutant too.
                tests.insert(0, tests.pop(tests.index(killer)))
            else:
                self.survivors[mutant.name] = mutant.lines.start
        return True

    def _confirm(self, mutant: Mutant, killer: pytest.Item) -> None:
        """Stop the run if the test that caught a mutant also fails with the original code."""
        if (mutant.function, killer) not in self._confirmed:
            if self.killer(replace(mutant, code=mutant.original), [killer]):
                pytest.exit(f"{killer.nodeid} fails alone with {mutant.function} unchanged", 1)
            self._confirmed.add((mutant.function, killer))

    def _measure(self, tests: list[pytest.Item]) -> dict[int, list[str]]:
        """Time the tests, and return those that reach each line."""
        coverage = Coverage(data_file=None, include=[self.path], config_file=False)
        with coverage.collect():
            for test in tests:
                if "core" not in test.name.partition("[")[2].rstrip("]").split("-"):
                    coverage.switch_context(test.nodeid)
                    began = own_time()
                    passes(test)
                    self.seconds[test] = own_time() - began
        return coverage.get_data().contexts_by_lineno(str(Path(self.path).resolve()))

    def killer(self, mutant: Mutant | None, tests: list[pytest.Item]) -> pytest.Item | None:
        """Return the first test that hangs or fails twice. A busy machine may cause one failure."""
        reading, writing = os.pipe()
        if (child := os.fork()) == 0:
            try:
                if mutant:
                    self._install(mutant)
                for number, test in enumerate(tests):
                    os.write(writing, b"%d\n" % number)
                    self._exit_after(HANG_S + 10 * self.seconds[test])
                    if not passes(test) and not passes(test):
                        os._exit(0)
                os.write(writing, b"survived\n")
                os._exit(0)
            finally:  # an error in this runner must not count as a caught mutant
                traceback.print_exc()
                os._exit(1)
        os.close(writing)
        with os.fdopen(reading) as progress:
            lines = progress.read().split()
        if os.waitpid(child, 0)[1] or not lines:
            pytest.exit(f"the process of {mutant.name if mutant else self.path} has crashed", 1)
        return None if lines[-1] == "survived" else tests[int(lines[-1])]

    def _install(self, mutant: Mutant) -> None:
        """Change the function in place, because other modules have imported it."""
        module = importlib.import_module(self.path.removesuffix(".py").replace("/", "."))
        found = reduce(getattr, mutant.function.split("."), module)
        function = inspect.unwrap(getattr(found, "fget", getattr(found, "__func__", found)))
        made: dict[str, object] = {}
        code = compile(mutant.code, "mutant", "exec", __future__.annotations.compiler_flag)
        exec(code, vars(module), made)  # noqa: S102
        for name in ("__code__", "__defaults__", "__kwdefaults__"):
            setattr(function, name, getattr(made[function.__name__], name))

    @staticmethod
    def _exit_after(seconds: float) -> None:
        end = own_time() + seconds
        signal.signal(signal.SIGALRM, lambda *_: own_time() > end and os._exit(0))
        signal.setitimer(signal.ITIMER_REAL, 1, 1)


def main(chosen: list[str]) -> int:
    plans = tomllib.loads(PLAN.read_text(encoding="utf-8"))
    paths = [path for path in plans if not chosen or Path(path).stem in chosen]
    if len(paths) < len(chosen):
        sys.exit(f"choose among: {' '.join(Path(path).stem for path in plans)}")
    failed = False
    for path in paths:
        plan = plans[path]
        trial = Trial(path, plan["wording"])
        if status := pytest.main([*OPTIONS, *plan["tests"]], [trial]):
            return status
        harmless = {name for names in plan.get("harmless", {}).values() for name in names}
        tried, survivors = len(trial.mutants), trial.survivors
        lines = [f"{path}: {tried} tried, {tried - len(survivors)} killed, {len(survivors)} alive"]
        lines += [f"  not listed, line {n}: {x}" for x, n in survivors.items() if x not in harmless]
        lines += [f"  no longer needs listing: {x}" for x in sorted(harmless - set(survivors))]
        print("\n".join(lines), flush=True)  # noqa: T201
        # A mutant that is needlessly listed as harmless would hide the loss of its test.
        failed |= harmless != set(survivors)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
