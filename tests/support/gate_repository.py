"""A small repository with the gate's own code, and with short shell scripts as its parts."""

import os
import shutil
import subprocess
import sys

from tests.support import ROOT
from tests.support.waiting import wait_until

RECORD = "tools/runs/gate-record.jsonl"
PYTEST = f"{sys.executable} -B -m pytest -v -p no:cacheprovider -p no:schemathesis"
PARTS = """
def scripted(name, **fields):
    return Part(name, ("sh", "-c", f"echo {name} >>$OUT/ran; . $OUT/{name}.sh"), **fields)

BUILDS = (scripted("setup"),)
TEST_ALL = scripted("all", needs=("setup",), after=("one", "two"), paths=("tests",))
GATE = (
    scripted("one", needs=("setup",), reads=("tests/one",)),
    scripted("two", needs=("setup",), after=("one",)),
    TEST_ALL,
)
"""
WITHOUT_REQUIREMENTS = (
    "from tools.runs import gate; gate.require = list; raise SystemExit(gate.main())"
)
"""The scripts need neither root nor Docker."""
IDENTITY = {
    f"GIT_{who}_{what}": "test" for who in ("AUTHOR", "COMMITTER") for what in ("NAME", "EMAIL")
}


def shell(script, folder):
    """Run a script, in which `commit` commits all changes."""
    argv = ["/bin/sh", "-ec", f"commit() {{ git add -A; git commit -qm change; }}\n{script}"]
    subprocess.run(argv, cwd=folder, env={"PATH": os.environ["PATH"], **IDENTITY}, check=True)


class Repository:
    def __init__(self, out):
        self.out, self.root = out, out / "repository"
        for pattern in ("tools/runs/*.py", "tools/__init__.py", ".gitignore", ".gitattributes"):
            for file in ROOT.glob(pattern):
                copy = self.root / file.relative_to(ROOT)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(file, copy)
        with (self.root / "tools/runs/parts.py").open("a") as parts:
            parts.write(PARTS)
        self.shell("git init -q; mkdir tests; touch file tests/one; commit")

    def shell(self, script):
        shell(script, self.root)

    def start(self, *arguments):
        return subprocess.Popen(
            ["/usr/bin/env", "--default-signal", sys.executable, "-S", *arguments],
            cwd=self.root,
            # The gate of a test must not see the containers of other tests.
            env={
                "PATH": os.environ["PATH"],
                "OUT": self.out,
                "ARGS": "-k few",
                "FORCE_COLOR": "1",
                "PY_COLORS": "1",
                "DOCKER_HOST": f"unix://{self.out}/absent",
            },
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    def gate(self, *arguments, interruption=None, **scripts):
        """Return the exit code and the output, with single spaces. A part passes by default."""
        (self.out / "ran").write_text("")
        for name in ("setup", "one", "two", "all"):
            (self.out / f"{name}.sh").write_text(scripts.get(name, "true"))
        with self.start("-c", WITHOUT_REQUIREMENTS, *arguments) as process:
            if interruption:
                wait_until((self.out / "pid").exists, "a part hangs", 120)
                process.send_signal(interruption)
            said = process.communicate()[0]
        assert "Traceback" not in said, said
        return process.returncode, " ".join(said.split())

    def report(self):
        """What `make release` says about the gate, with single spaces."""
        with self.start("-m", "tools.runs.record") as process:
            return " ".join(process.communicate()[0].split())

    def ran(self):
        """The parts that the last call of `gate` has started."""
        return " ".join((self.out / "ran").read_text().split())
