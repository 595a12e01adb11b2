"""A small app runs from the installed client wheel in the hosts in which Python apps run.

pip installs the newest release of each host, and each test prints the versions (`-rP`).
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import cache

import pytest

from clients.tests.support import tools
from tests.support import ROOT
from tests.support.sdk import host_programs as programs

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1800)]

HOST_PACKAGES = """
    anyio celery ipykernel loguru mypy opentelemetry-instrumentation-aiohttp-client
    opentelemetry-sdk PySide6 qasync sentry-sdk structlog trio truststore
"""
ENVIRONMENTS = {
    "basic": (None, "django eventlet flask-sqlalchemy gunicorn[gevent] uvicorn uvloop"),
    "hosts": (None, HOST_PACKAGES),
    "system-certs": (None, "pip-system-certs"),  # it patches every program of its environment
    "3.12": ("python-3.12", "django"),
    "3.14": ("python-3.14", ""),
    "3.15": ("python-3.15", ""),
}

# For each host: its environment, the packages whose versions matter, its program and arguments.
PROGRAMS = {
    "Celery": ("hosts", "celery", programs.CELERY, "main.py"),
    **{
        f"multiprocessing {mode}": ("basic", "", programs.MULTIPROCESSING, f"main.py {mode}")
        for mode in ("fork", "forkserver", "spawn")
    },
    "Jupyter": ("hosts", "ipykernel", programs.JUPYTER, "main.py"),
    "anyio": ("hosts", "anyio trio", programs.ANYIO, "main.py"),
    "QThread": ("hosts", "PySide6", programs.QT, "main.py QThread"),
    "qasync": ("hosts", "PySide6 qasync", programs.QT, "main.py qasync"),
    "QtAsyncio": ("hosts", "PySide6", programs.QT, "main.py QtAsyncio"),
    "the exit under eventlet": ("basic", "eventlet", programs.EVENTLET_EXIT, "main.py"),
    **{
        f"many users of {name} under eventlet": (
            "basic",
            "eventlet",
            programs.MANY_USERS,
            f"main.py eventlet {name}",
        )
        for name in ("Vault", "Backup")
    },
    "async tokens under eventlet": ("basic", "eventlet", programs.EVENTLET_TOKENS, "main.py"),
    "async tokens under uvloop": ("basic", "uvloop", programs.UVLOOP_TOKENS, "main.py"),
    **{
        f"async tokens in Python {version}": (version, "", programs.ASYNC_TOKENS, "main.py")
        for version in ("3.12", "3.14", "3.15")
    },
    "zipapp": ("basic", "", programs.ZIPAPP, "main.py"),
    "-W error": ("basic", "", programs.WHOLE_LIFE, "-W error main.py"),
    "-OO": ("basic", "", programs.WHOLE_LIFE, "-OO main.py"),
    **{
        f"Python {version}": (version, "", programs.WHOLE_LIFE, "main.py")
        for version in ("3.12", "3.14", "3.15")
    },
    "truststore": ("hosts", "truststore", programs.TRUSTSTORE, "main.py"),
    "pip-system-certs": ("system-certs", "pip-system-certs", programs.PIP_SYSTEM_CERTS, "main.py"),
    "Flask-SQLAlchemy": ("basic", "flask-sqlalchemy", programs.FLASK_SQLALCHEMY, "main.py"),
    "crash reporters": ("hosts", "sentry-sdk loguru structlog", programs.REPORTERS, "main.py"),
    "OpenTelemetry": ("hosts", "opentelemetry-sdk", programs.OPENTELEMETRY, "main.py"),
    "one core of 64": ("basic", "", programs.ONE_CORE, "main.py"),
    "mypy": ("hosts", "mypy", programs.MYPY, "main.py"),
}

GUNICORN = "{python} -m gunicorn -t 180 -b fd://{fd} --no-control-socket"
UWSGI = "{uwsgi} --http-socket fd://{fd} --home {home} --module web --master --need-app"
UVICORN = "{python} -m uvicorn asgi:application --fd {fd} --loop uvloop --lifespan off"
SERVERS = {
    "gunicorn sync": ("basic", "gunicorn django", f"{GUNICORN} web"),
    "gunicorn preload": ("basic", "gunicorn django", f"{GUNICORN} web --preload -w 2"),
    "gunicorn gthread": ("basic", "gunicorn django", f"{GUNICORN} web -k gthread --threads 4"),
    "gunicorn gevent": ("basic", "gunicorn gevent django", f"{GUNICORN} web -k gevent"),
    "gunicorn gevent preload": (
        "basic",
        "gunicorn gevent",
        f"{GUNICORN} wsgi -k gevent --preload",
    ),
    "eventlet": ("basic", "eventlet django", "{python} green.py {fd}"),
    "uWSGI": ("3.12", "django", f"{UWSGI} --processes 2"),
    "uvicorn": ("basic", "uvicorn uvloop", UVICORN),
}

SAY_VERSIONS = """
import importlib.metadata, platform, sys
versions = [f"{name} {importlib.metadata.version(name)}" for name in sys.argv[1:]]
print("Python", platform.python_version(), *versions)
"""


def cases(hosts: dict) -> list:
    """The gate installs only the basic environment. The others count as platforms."""
    return [
        pytest.param(host, marks=() if environment == "basic" else pytest.mark.platform)
        for host, (environment, *_) in hosts.items()
    ]


def run(*command, **options) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def wheel():
    run("make", "client-wheel", cwd=ROOT)
    return max((ROOT / "dist").glob("quorumvault_client-*.whl"), key=os.path.getmtime)


@pytest.fixture(scope="module")
def environment(wheel, tmp_path_factory):
    """Gives the folder of an environment that has the wheel, and nothing of the checkout."""

    @cache
    def install(name):
        tool, packages = ENVIRONMENTS[name]
        home = tmp_path_factory.mktemp("environment")
        python = tools(tool) / "bin/python" if tool else sys.executable
        run(python, "-m", "venv", home)
        pip = home / "bin/python", "-m", "pip"
        run(*pip, "install", "--no-compile", f"{wheel}[backup]", *packages.split())
        return home

    return install


@pytest.fixture
def place(shared_vault, tmp_path):
    """The arguments that start a program in the app's folder."""
    files = {
        "app.py": programs.APP,
        "web.py": programs.DJANGO_SITE,
        "wsgi.py": programs.WSGI_SITE,
        "asgi.py": programs.ASGI_SITE,
        "green.py": programs.EVENTLET_SERVER,
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    variables = {
        "HOME": str(tmp_path),
        "PATH": os.environ["PATH"],
        "CONNECTION": str(shared_vault.connection_file),
        "PASSWORD": "cobalt ferry underneath nine",
    }
    return {"cwd": tmp_path, "env": variables}


@pytest.mark.parametrize("host", cases(PROGRAMS))
def test_the_app_works_in_a_program(host, environment, place):
    name, packages, program, arguments = PROGRAMS[host]
    python = environment(name) / "bin/python"
    (place["cwd"] / "main.py").write_text(program)
    print(run(python, "-c", SAY_VERSIONS, *packages.split()), end="")  # noqa: T201
    run(python, *arguments.split(), timeout=300, **place)


@pytest.mark.parametrize("host", cases(SERVERS))
def test_the_app_works_in_a_server(host, environment, place):
    name, packages, command = SERVERS[host]
    home, uwsgi = environment(name), tools("python-3.12") / "bin/uwsgi" if host == "uWSGI" else ""
    python, web = home / "bin/python", urllib.request.build_opener(urllib.request.ProxyHandler({}))
    print(run(python, "-c", SAY_VERSIONS, *packages.split()), end="")  # noqa: T201

    def visit(_):
        with web.open(url, timeout=180) as response:
            return response.read()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, fd = f"http://127.0.0.1:{listener.getsockname()[1]}/", listener.fileno()
        words = [
            each.format(python=python, uwsgi=uwsgi, home=home, fd=fd) for each in command.split()
        ]
        server = subprocess.Popen(words, pass_fds=[fd], **place)
    with server, ThreadPoolExecutor(3) as visitors:
        try:
            assert list(visitors.map(visit, range(4))) == [b"fine" for _ in range(4)]
        finally:
            server.send_signal(signal.SIGINT if host == "uWSGI" else signal.SIGTERM)
