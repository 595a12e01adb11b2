"""Runs commands on a cluster directory without nodes, interrupts them, and reads their files."""

from __future__ import annotations

import itertools
import os

from typer.testing import CliRunner

from cluster.transport.certificates import TlsFiles
from node.config import tls_files
from quorumvault_cli.program import app

ROTATION_STEPS = ("--next", "--switch", "--finish")


def run(*arguments, stdin=None):
    result = CliRunner().invoke(app, [str(each) for each in arguments], input=stdin)
    code = getattr(result.exception, "exit_code", result.exit_code)
    return code, str(result.exception or result.stdout)


def take_rotation_steps(directory, *steps):
    for step in steps:
        assert run("certs", "authority", directory, step, "--offline") == (0, "")


def file_contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def read_tls_files(directory, name):
    folder = directory / name
    return tls_files.read(TlsFiles(directory / "ca.pem", folder / "cert.pem", folder / "key.pem"))


def fail_at(patch, function, number):
    """Make a function of `os` fail at its call with this number, counted from 0."""
    real, calls = getattr(os, function), itertools.count()

    def call(*arguments, **options):
        if next(calls) == number:
            raise OSError("interrupted")
        return real(*arguments, **options)

    patch.setattr(os, function, call)
