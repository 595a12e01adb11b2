"""Asks the questions that its argument names, and prints the answer as JSON; for a `Terminal`."""

import json
import sys

from quorumvault_cli import hsm, passwords, terminal
from quorumvault_cli.backup import prompts


def read_digits(source):
    accepted = []
    prompts.read_digits(source, accepted.append)
    return accepted[0].split()


QUESTIONS = {
    "hidden": lambda: terminal.ask_secret("Secret"),
    "visible": lambda: terminal.ask_secret("Secret", echo=True),
    "digits": lambda: read_digits(None),
    "digits of stdin": lambda: read_digits("-"),
    "words": lambda: hsm._words([]),
    "guess": lambda: passwords.ask_guess("Password", refused=["café", "walnut"]),
}

if __name__ == "__main__":
    sys.stdout.write(f"answer {json.dumps(QUESTIONS[sys.argv[1]]())}\n")
    sys.stdout.flush()
