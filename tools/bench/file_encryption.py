"""`python -m tools.bench.file_encryption`: how fast the SDKs encrypt and decrypt files.

Build the packages first, as apps get them: `make -C clients build-typescript build-kotlin`.
"""

import functools
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Annotated, Final

import typer
from playwright.sync_api import sync_playwright

from tools.bench.builds import CHECKOUT

SCRIPT: Final = Path(__file__).with_suffix(".mjs")
PACKAGE: Final = "clients/typescript/dist"
JARS: Final = CHECKOUT / "clients/kotlin/build"
KOTLIN: Final = ("java", "-cp", f"{JARS}/*:{JARS}/lib/*", "tests.DriverKt")
PYTHON_PROGRAM: Final = """
import json
from quorumvault import file_encryption
task = json.loads(input())
convert = getattr(file_encryption, task["operation"] + "_file")
with open(task["source"], "rb") as source, open(task["target"], "wb") as target:
    convert(bytes.fromhex(task["backup_key"]), source, target)
print('{"outcome": "ok"}')
"""

Results = list[tuple[str, dict[str, list[float]]]]
"""Each case, with the seconds of each contender in each round. Ours has the name `own`."""


def in_node(builds: dict[str, Path], sizes: dict[str, int]) -> Results:
    """Run the script in Node, with the packages of these checkouts."""
    urls = {name: (each / PACKAGE / "node.js").as_uri() for name, each in builds.items()}
    program = f"""
        const {{ measure }} = await import("{SCRIPT.as_uri()}");
        console.log(JSON.stringify(await measure({json.dumps(urls | sizes)})));"""
    argv = ["node", "--input-type=module", "--eval", program]
    results: Results = json.loads(subprocess.check_output(argv))
    return results


class _Files(SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


def in_chromium(builds: dict[str, Path], sizes: dict[str, int], folder: Path) -> Results:
    """Run the script in a page, whose files are linked into `folder`."""
    (folder / SCRIPT.name).symlink_to(SCRIPT)
    for name, checkout in builds.items():
        (folder / name).symlink_to(checkout / PACKAGE)
    urls = {name: f"/{name}/browser.js" for name in builds}
    handler = functools.partial(_Files, directory=folder)
    with (
        ThreadingHTTPServer(("127.0.0.1", 0), handler) as server,
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path="/usr/bin/chromium") as browser,
    ):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        page = browser.new_page()
        page.goto(f"http://127.0.0.1:{server.server_port}/")
        program = f"async (given) => (await import('/{SCRIPT.name}')).measure(given)"
        results: Results = page.evaluate(program, urls | sizes)
        server.shutdown()
    return results


def in_kotlin(megabytes: int, rounds: int, folder: Path) -> Results:
    """The CPU time of a whole process for one file, in Kotlin and in Python."""
    with (folder / "plain").open("wb") as plain:
        plain.writelines(os.urandom(1_000_000) for _ in range(megabytes))
    programs = {"own": KOTLIN, "Python": (sys.executable, "-c", PYTHON_PROGRAM)}
    results: Results = []
    for operation, source, target in ("encrypt", "plain", "sealed"), ("decrypt", "sealed", "plain"):
        task = {"operation": operation, "backup_key": "07" * 32, "associated_data": ""}
        task |= {"source": str(folder / source), "target": str(folder / target)}
        seconds: dict[str, list[float]] = {name: [] for name in programs}
        for _ in range(rounds):
            for name, argv in programs.items():
                seconds[name].append(_cpu_seconds(argv, task))
        results.append((f"{operation} {megabytes} MB, CPU time", seconds))
    return results


def _cpu_seconds(argv: tuple[str, ...], task: dict[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    result = json.loads(subprocess.check_output(argv, input=json.dumps(task), text=True))
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if result["outcome"] != "ok":
        sys.exit(f"{argv[0]} could not {task['operation']}: {result['message']}")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def lines(runtime: str, results: Results) -> Iterator[str]:
    """Our median time for each case, and the medians of its ratios within a round."""
    for case, seconds in results:
        own = seconds["own"]
        ratios = (
            f"; {statistics.median(a / b for a, b in zip(own, theirs, strict=True)):.2f}"
            f" times {name}"
            for name, theirs in seconds.items()
            if name != "own"
        )
        yield f"{runtime}, {case}: {statistics.median(own):.2f} s{''.join(ratios)}"


def main(
    other: Annotated[
        Path | None, typer.Option(description="A checkout whose TypeScript package is built.")
    ] = None,
    megabytes: Annotated[int, typer.Option(ge=1, description="Kotlin gets twice as many.")] = 300,
    pictures: Annotated[int, typer.Option(ge=1)] = 2000,
    rounds: Annotated[int, typer.Option(ge=1)] = 3,
) -> None:
    """Compare TypeScript with plain WebCrypto and with another build, and Kotlin with Python."""
    builds = {"own": CHECKOUT} | ({"other": other.resolve()} if other else {})
    needed = {each / PACKAGE / "embedded.js": (each, "typescript") for each in builds.values()}
    for file, (checkout, name) in (
        needed | {JARS / "quorumvault.jar": (CHECKOUT, "kotlin")}
    ).items():
        if not file.exists():
            sys.exit(f"{file} is missing: run `make -C {checkout}/clients build-{name}`")
    sizes = {"megabytes": megabytes, "pictures": pictures, "rounds": rounds}
    with tempfile.TemporaryDirectory() as folder:
        typer.echo("\n".join(lines("Node", in_node(builds, sizes))))
        typer.echo("\n".join(lines("Chromium", in_chromium(builds, sizes, Path(folder)))))
        typer.echo("\n".join(lines("Kotlin", in_kotlin(2 * megabytes, rounds, Path(folder)))))


if __name__ == "__main__":
    typer.run(main)
