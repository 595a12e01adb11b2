"""Replaces this process with bash, so that `Terminal` can run a script: FOLDER SCRIPT."""

import os
import sys

os.chdir(sys.argv[1])
os.execv("/bin/bash", ["bash", "-c", sys.argv[2]])  # noqa: S606 - the test's own script
